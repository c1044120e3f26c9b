//! `fairlead version`, and the completions and man pages.

use std::collections::BTreeSet;
use std::process::Command;

use fairlead_test_support::node::Node;
use regex::Regex;
use serde_json::Value;

fn output(program: &str, args: &[&str]) -> String {
    let output = Command::new(program).args(args).output().unwrap();
    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn fairlead(args: &[&str]) -> String {
    output(env!("CARGO_BIN_EXE_fairlead"), args)
}

#[tokio::test]
async fn version_reports_what_the_components_serve_and_write() {
    let version: Value = serde_json::from_str(&fairlead(&["version", "-o", "json"])).unwrap();
    let [product, etcd, kubernetes] = ["version", "etcd", "kubernetes"].map(|key| version[key].as_str().unwrap());
    assert_eq!(product, env!("CARGO_PKG_VERSION"));
    assert_eq!(version["commit"].as_str(), option_env!("FAIRLEAD_COMMIT").filter(|commit| !commit.is_empty()));
    assert_eq!(fairlead(&["apiserver", "--version"]), format!("Kubernetes v{kubernetes}+fairlead-{product}\n"));
    let text = fairlead(&["version"]);
    assert!([product, etcd, kubernetes].iter().all(|part| text.contains(part)), "{text}");

    let mut member = Node::new("http", "--data-dir=data --unsafe-no-fsync");
    member.start().await;
    assert_eq!(member.client().status().await.unwrap().version, etcd);
    assert!(
        member.logs(&["raised the cluster version", &format!(r#""version":{}"#, version["formats"]["cluster"])]).await
    );
    let identity: Value = serde_json::from_slice(&std::fs::read(member.path("data/member/IDENTITY")).unwrap()).unwrap();
    assert_eq!(identity["format"].as_u64().unwrap(), version["formats"]["identity"]);
}

#[test]
fn completions_and_man_pages_have_every_flag_of_the_help_texts() {
    let directory = tempfile::tempdir().unwrap();
    fairlead(&["man", directory.path().to_str().unwrap()]);
    let [bash, zsh, fish] = ["bash", "zsh", "fish"].map(|shell| fairlead(&["completion", shell]));
    let script = directory.path().join("completion.bash");
    std::fs::write(&script, bash).unwrap();
    let listed = Regex::new(r"(?m)^(?:  |      )--([a-z0-9.-]+)").unwrap();
    for command in
        ["store", "apiserver", "controllers", "cloud-controller-manager", "scheduler", "proxy", "nodeagent", "demo"]
    {
        let help = fairlead(&[command, "--help"]);
        let flags: Vec<_> = listed.captures_iter(&help).map(|found| found[1].to_owned()).collect();
        assert!(flags.len() > 5, "{help}");
        assert!(help.lines().all(|line| line.chars().count() <= 100), "{help}");
        let press_tab =
            r#". "$0"; COMP_WORDS=(fairlead "$1" --) COMP_CWORD=2; _fairlead fairlead -- "$1"; echo "${COMPREPLY[*]}""#;
        let offered = output("bash", &["-c", press_tab, script.to_str().unwrap(), command]);
        let page = std::fs::read_to_string(directory.path().join(format!("fairlead-{command}.1"))).unwrap();
        for flag in flags {
            assert!(offered.split_whitespace().any(|each| each == format!("--{flag}")), "bash: {command} --{flag}");
            assert!(zsh.contains(&format!("--{flag}")), "zsh: {command} --{flag}");
            let is_its = |line: &str| line.contains(&format!(" {command}\"")) && line.contains(&format!("-l {flag}"));
            assert!(fish.lines().any(is_its), "fish: {command} --{flag}");
            assert!(
                page.contains(&format!("\\fB{}\\fR", format!("--{flag}").replace('-', "\\-"))),
                "man: {command} --{flag}"
            );
        }
    }
}

#[test]
fn the_packages_link_every_other_name_of_the_binary() {
    let [main, script] = ["src/main.rs", "../dev/scripts/dist.sh"].map(|path| std::fs::read_to_string(path).unwrap());
    let dispatched = Regex::new(r#"Some\("([a-z-]+)"\) => return"#).unwrap();
    let names: BTreeSet<_> = dispatched.captures_iter(&main).map(|found| found.get(1).unwrap().as_str()).collect();
    let linked = script.split_once("other_names=(").unwrap().1.split_once(')').unwrap().0;
    assert_eq!(linked.split_whitespace().collect::<BTreeSet<_>>(), names);
}
