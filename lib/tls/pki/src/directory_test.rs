//! Tests of creating and renewing certificates in a directory.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use fairlead_tls::{Purpose, Roots, pem};
use tempfile::TempDir;

use crate::{DAY, Directory, MEMBER_NAME, Subject, unix_time};

fn directory() -> (TempDir, Directory) {
    let temporary = TempDir::new().unwrap();
    let directory = Directory::open(temporary.path()).unwrap();
    directory.create_authority("ca", DAY * 100).unwrap();
    directory.issue("n1", &Subject::peer(MEMBER_NAME, &["10.0.0.1", "N1.example"]), DAY).unwrap();
    directory.issue("admin", &Subject::client("root", Some("operators")), DAY).unwrap();
    (temporary, directory)
}

fn contents(path: &Path) -> BTreeMap<String, String> {
    let file = |file: fs::DirEntry| (file.file_name().into_string().unwrap(), fs::read_to_string(file.path()).unwrap());
    fs::read_dir(path).unwrap().flatten().map(file).collect()
}

fn verifies(ca: &str, certificate: &str, purpose: Purpose, days_from_now: i64) -> bool {
    let (roots, chain) = (Roots::from_pem(ca.as_bytes()).unwrap(), pem::certificates(certificate.as_bytes()));
    roots.verify(&chain, purpose, unix_time() + days_from_now * 86_400).is_ok()
}

#[test]
fn certificates_have_only_their_purposes_and_keys_are_private() {
    let (temporary, _directory) = directory();
    let files = contents(temporary.path());
    assert_eq!(files.len(), 6);
    for name in files.keys() {
        let mode = temporary.path().join(name).metadata().unwrap().permissions().mode() & 0o777;
        assert_eq!(mode, if name.ends_with(".key") { 0o600 } else { 0o644 }, "{name}");
    }
    for (name, expected) in [("n1.crt", [true, true]), ("admin.crt", [false, true])] {
        let purposes = [Purpose::Server, Purpose::Client];
        assert_eq!(purposes.map(|purpose| verifies(&files["ca.crt"], &files[name], purpose, 0)), expected, "{name}");
    }
}

#[test]
fn renewal_keeps_keys_and_names_and_works_with_the_old_and_the_new_ca() {
    let (temporary, directory) = directory();
    fs::remove_file(temporary.path().join("admin.key")).unwrap();
    let old = contents(temporary.path());
    assert!(!verifies(&old["ca.crt"], &old["n1.crt"], Purpose::Server, 50));
    let capped = directory.renew("n1", &[], DAY * 500).unwrap();
    assert_eq!(capped.hosts, ["10.0.0.1", "n1.example"]);
    assert!(capped.expires <= unix_time() + 100 * 86_400);
    directory.renew("ca", &[], DAY * 1000).unwrap();
    assert_eq!(directory.renew("n1", &["::1".into()], DAY * 500).unwrap().hosts, ["::1"]);
    assert_eq!(directory.renew("admin", &[], DAY * 500).unwrap().subject, "root");

    let new = contents(temporary.path());
    assert!(old.iter().all(|(name, content)| (new[name] == *content) == name.ends_with(".key")));
    assert!(verifies(&old["ca.crt"], &new["n1.crt"], Purpose::Server, 50));
    assert!(verifies(&new["ca.crt"], &old["n1.crt"], Purpose::Server, 0));
    assert!(verifies(&new["ca.crt"], &new["admin.crt"], Purpose::Client, 400));
    assert!(!verifies(&new["ca.crt"], &new["admin.crt"], Purpose::Server, 0));
}

#[test]
fn a_rejected_command_changes_no_file() {
    let (temporary, directory) = directory();
    let (other, _) = self::directory();
    fs::copy(other.path().join("n1.crt"), temporary.path().join("foreign.crt")).unwrap();
    let files = contents(temporary.path());
    fs::write(temporary.path().join("both.crt"), format!("{}{}", files["n1.crt"], files["n1.key"])).unwrap();
    fs::write(temporary.path().join("copy.crt"), &files["ca.crt"]).unwrap();
    fs::write(temporary.path().join("junk.key"), "not a key").unwrap();
    let before = contents(temporary.path());
    let member = |name, host: &str| directory.issue(name, &Subject::peer(MEMBER_NAME, &[host]), DAY);
    for (result, expected) in [
        (directory.create_authority("ca", DAY), "ca.crt exists"),
        (member("ca", "a"), "ca.crt exists"),
        (member("n1", "a"), "n1.crt exists"),
        (member("../n2", "a"), "cannot name a certificate"),
        (member("n2", "https://a"), "not a DNS name"),
        (member("n2", "10.0.0.1:2379"), "not a DNS name"),
        (member("n2", "10.0.0.256"), "not a DNS name"),
        (member("junk", "a"), "cannot read the key"),
        (directory.issue("c", &Subject::client(MEMBER_NAME, None), DAY), "reserved"),
        (directory.renew("foreign", &[], DAY), "another CA"),
        (directory.renew("both", &[], DAY), "would be lost"),
        (directory.renew("copy", &[], DAY), "copy of the CA"),
        (directory.renew("admin", &["a".into()], DAY), "only a member's"),
        (directory.renew("absent", &[], DAY), "absent.crt"),
    ] {
        let error = result.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    assert_eq!(contents(temporary.path()), before);
}

#[test]
fn the_key_of_an_interrupted_run_is_used() {
    let (temporary, directory) = directory();
    let before = contents(temporary.path());
    fs::remove_file(temporary.path().join("admin.crt")).unwrap();
    directory.issue("admin", &Subject::client("root", None), DAY).unwrap();
    assert_eq!(contents(temporary.path())["admin.key"], before["admin.key"]);
}

#[test]
fn a_ca_from_openssl_issues_certificates_but_is_not_renewed() {
    let temporary = TempDir::new().unwrap();
    for name in ["ca.crt", "ca.key"] {
        fs::copy(Path::new("../testdata").join(name), temporary.path().join(name)).unwrap();
    }
    let directory = Directory::open(temporary.path()).unwrap();
    directory.issue("n1", &Subject::peer(MEMBER_NAME, &["n1"]), DAY).unwrap();
    let files = contents(temporary.path());
    assert!(verifies(&files["ca.crt"], &files["n1.crt"], Purpose::Server, 0));
    assert!(directory.renew("ca", &[], DAY).unwrap_err().to_string().contains("another program"));
}

#[test]
fn a_directory_that_stays_locked_is_an_error() {
    let (temporary, _directory) = directory();
    let error = Directory::open_within(temporary.path(), std::time::Duration::ZERO).unwrap_err();
    assert!(error.to_string().contains("another process has locked"), "{error}");
}
