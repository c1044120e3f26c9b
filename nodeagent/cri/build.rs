//! Generates CRI's messages and clients.

#[path = "../../proto/build/share_unary.rs"]
mod share_unary;

fn main() -> std::io::Result<()> {
    const PROTOS: &str = "../../proto/protos";
    println!("cargo:rerun-if-changed={PROTOS}/cri");
    tonic_prost_build::configure()
        .btree_map(".")
        .extern_path(".runtime.v1.KeyValue", "KeyValue")
        .build_server(false)
        .build_transport(false)
        .emit_rerun_if_changed(false)
        .compile_protos(&[format!("{PROTOS}/cri/api.proto")], &[PROTOS.to_owned()])?;
    let out = std::env::var_os("OUT_DIR").expect("cargo sets OUT_DIR");
    share_unary::rewrite(out.as_ref(), "fairlead_proto::unary")
}
