//! Reads and writes etcd's own files: bbolt databases, the WAL and Raft snapshots.
