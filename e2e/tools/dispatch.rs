//! `fairlead` reaches each of the store's commands. `store/cli/tests` checks what they do.

use std::process::Command;

#[test]
fn the_store_commands_run_as_subcommands_and_under_etcds_names() {
    assert_eq!(fairlead_test_support::binary().canonicalize().unwrap(), std::fs::canonicalize(crate::PROGRAM).unwrap());
    let directory = tempfile::tempdir().unwrap();
    for name in ["fairlead", "etcd", "etcdutl"] {
        std::os::unix::fs::symlink(crate::PROGRAM, directory.path().join(name)).unwrap();
    }
    for (line, status, expected) in [
        ("fairlead store --version", 0, "etcd Version: "),
        ("fairlead store --lisen-client-urls=x", 2, "try: --listen-client-urls"),
        ("fairlead snapshot status missing.db", 1, "missing.db"),
        ("fairlead member replace", 2, "Usage: fairlead member replace"),
        ("fairlead certs init", 0, "ca.crt"),
        ("fairlead doctor -- --version", 2, "`fairlead doctor --help` and `fairlead store --help`"),
        ("etcd --version", 0, "etcd Version: "),
        ("etcd certs client admin", 0, "CN=admin"),
        ("etcdutl version", 0, "etcdutl version: "),
    ] {
        let (name, arguments) = line.split_once(' ').unwrap();
        let mut command = Command::new(directory.path().join(name));
        let output = command.args(arguments.split(' ')).current_dir(&directory).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.code() == Some(status) && text.contains(expected), "{line}: {}\n{text}", output.status);
    }
}
