//! Streams for exec, attach and port-forward, over SPDY and WebSocket.
