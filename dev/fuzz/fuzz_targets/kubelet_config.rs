//! Any bytes as a `KubeletConfiguration`: settings or an error, never a panic. Also as a D-Bus message.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let _ = fairlead_nodeagent::Config::from_document(bytes);
    fairlead_nodeagent::parse_message(bytes);
    let header = b"apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\n";
    let _ = fairlead_nodeagent::Config::from_document(&[header, bytes].concat());
});
