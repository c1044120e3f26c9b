//! etcd's JSON gateway: HTTP and WebSocket requests under `/v3`, translated to gRPC calls.
