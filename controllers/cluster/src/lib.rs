//! Controllers for nodes, endpoints, volumes, certificates and bootstrap tokens.
