//! Moving from etcd and back, and scheduled backups.

crate::flags::scenarios! {}
