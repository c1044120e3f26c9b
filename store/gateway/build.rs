//! Compiles etcd's proto files to a descriptor set, from which the gateway converts messages at run time.

use std::path::PathBuf;
use std::process::Command;

const PROTOS: &str = "../../proto/protos";

fn main() {
    println!("cargo:rerun-if-changed={PROTOS}/etcd");
    println!("cargo:rerun-if-env-changed=PROTOC");
    let out = PathBuf::from(std::env::var_os("OUT_DIR").expect("cargo sets OUT_DIR"));
    let status = Command::new(std::env::var_os("PROTOC").unwrap_or_else(|| "protoc".into()))
        .args(["--include_imports", "-I", PROTOS, "-o"])
        .arg(out.join("etcd.descriptors"))
        .args(["etcd/rpc.proto", "etcd/lock.proto", "etcd/election.proto"])
        .status()
        .expect("cannot run protoc; dev/scripts/setup.sh installs it");
    assert!(status.success(), "protoc failed: {status}");
}
