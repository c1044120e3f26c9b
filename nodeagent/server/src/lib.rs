//! The node agent's HTTPS port.
