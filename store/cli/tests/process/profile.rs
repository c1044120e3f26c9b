//! Whole profiles of the chaos suite. They are long, and need the machine to themselves.

use std::process::Command;

#[test]
fn pr_passes_on_one_thread() {
    if !rustix::process::geteuid().is_root() {
        return fairlead_dev::skip!("the faults of disks need root");
    }
    let (out, (variable, value)) = (tempfile::tempdir().unwrap().keep(), crate::settings::one_thread());
    let mut command = Command::new(crate::PROGRAM);
    let output = command.args(["chaos", "run", "pr", "--out"]).arg(&out).env(variable, value).output().unwrap();
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    println!("{printed}");
    assert!(output.status.success(), "{}; the histories are in {}", output.status, out.display());
    assert!(std::fs::read_to_string(out.join("index.html")).unwrap().contains(" with 1 worker thread"));
    std::fs::remove_dir_all(out).unwrap();
}
