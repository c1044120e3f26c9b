//! The tokens that 0.6.0 signed are still accepted, and the Secrets that it encrypted are still read.

use std::process::Command;

use fairlead_chaos_tests::cluster::process::Port;

#[test]
fn tokens_of_each_method_and_secrets_of_each_provider_are_read() {
    let ports = [(); 2].map(|()| Port::reserve().unwrap());
    let mut script = Command::new("python3");
    script.args([
        "../e2e/released_credentials.py",
        "check",
        crate::PROGRAM,
        "../e2e/fixtures/2220ecaf/credentials.json",
    ]);
    script.args(ports.iter().map(|port| port.address().port().to_string()));
    let output = script.output().expect("python3 runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
