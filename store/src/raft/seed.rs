//! Writes a log and a membership for a member whose state comes from etcd.
