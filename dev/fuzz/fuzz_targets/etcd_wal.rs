//! etcd's write-ahead log, plain and written from a script, and its `.snap` file.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| fairlead_etcdfile::fuzzing::wal(data));
