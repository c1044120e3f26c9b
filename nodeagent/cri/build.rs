//! Generates CRI's messages and clients.

fn main() -> std::io::Result<()> {
    const PROTOS: &str = "../../proto/protos";
    println!("cargo:rerun-if-changed={PROTOS}/cri");
    tonic_prost_build::configure()
        .btree_map(".")
        .build_server(false)
        .build_transport(false)
        .emit_rerun_if_changed(false)
        .compile_protos(&[format!("{PROTOS}/cri/api.proto")], &[PROTOS.to_owned()])
}
