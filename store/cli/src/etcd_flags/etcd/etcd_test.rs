//! The model's findings, and its agreement with a real etcd: the one in `FAIRLEAD_ETCD_BIN`, or else on the `PATH`.

use std::process::Command;

use fairlead_chaos_tests::cluster::process::Target;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};

use super::*;
use crate::etcd_flags::environment::variable;
use crate::etcd_flags::file::nested_keys;
use crate::etcd_flags::{Request, parse};

/// `words` are flags, and variables as `NAME=value`.
fn described(release: &str, words: &str, file: &str, database_bytes: u64) -> EtcdSettings {
    let (flags, variables): (Vec<_>, Vec<_>) = words.split_whitespace().partition(|word| word.starts_with('-'));
    let variables =
        variables.iter().filter_map(|it| it.split_once('=')).map(|(name, value)| (name.into(), value.into()));
    let read = |_: &Path| Ok(file.as_bytes().to_vec());
    let Request::Serve(serve) = parse(flags.into_iter().map(Into::into), variables, read).unwrap() else { panic!() };
    serve.launch.describe(release.parse().unwrap(), database_bytes, &read)
}

#[test]
fn each_way_in_which_etcd_would_differ_is_named() {
    let crl = "client-transport-security: {trusted-ca-file: /ca, crl-file: /crl}";
    let names = "peer-transport-security: {trusted-ca-file: /ca, allowed-cn: [a, b]}";
    for (release, words, file, expected) in [
        ("3.4.23", "--name=a ETCD_DATA_DIR=/d ETCD_BACKUP_DIR=/b --quota-backend-bytes=0x10000000", "", None),
        ("3.5.0", "--config-file=f ETCD_NAME=other ETCD_INITIAL_CLUSTER_TOKEN=t", "name: a\nbackup-dir: /b", None),
        ("3.5.0", "--config-file=f ETCD_DATA_DIR=/d", "name: a", Some("data-dir: etcd has a.etcd, and Fairlead /d")),
        ("3.5.0", "ETCD_CONFIG_FILE=f ETCD_WAL_DIR=/none", "name: a", Some("from ETCD_WAL_DIR")),
        ("3.7.1", "--config-file=f", crl, Some("client-crl-file: etcd has none")),
        ("3.5.14", "--config-file=f", names, Some("peer-cert-allowed-cn")),
        ("3.5.15", "--config-file=f", names, None),
        ("3.4.45", "--peer-trusted-ca-file=/ca --peer-cert-allowed-cn=a,b", "", Some("peer-cert-allowed-cn")),
        ("3.4.23", "ETCD_TLS_MIN_VERSION=TLS1.3", "", Some("tls-min-version")),
        ("3.5.0", "--quota-backend-bytes=8GiB", "", Some("8GiB is not a plain number")),
        ("3.5.0", "--config-file=f --election-timeout=2s", "election-timeout: 2000", Some("2s is not a plain number")),
        ("3.6.0", "--config-file=f", "grpc-keepalive-timeout: 5s", Some("not a number of nanoseconds")),
        ("3.5.0", "--name=a ETCD_NAME=a", "", Some("both --name and ETCD_NAME")),
        ("3.6.0", "--experimental-initial-corrupt-check", "", None),
        ("3.7.0", "--experimental-initial-corrupt-check", "", Some("no flag --experimental-initial-corrupt-check")),
        ("3.5.0", "--logger=capnslog", "", Some("no logger capnslog")),
        ("3.5.0", "--cors=https://a:1,https://b", "", Some("needs a port")),
        ("3.5.0", "--cors=https://a:1", "", None),
        ("3.5.5", "--experimental-compact-hash-check-time=0s", "", Some("above 0")),
        ("3.5.2", "--experimental-enable-lease-checkpoint-persist", "", Some("needs enable-lease-checkpoint")),
        ("3.5.0", "--enable-v2 --v2-deprecation=write-only", "", Some("contradicts")),
        ("3.5.0", "--force-new-cluster", "", Some("remove the other members")),
        ("3.5.0", "--quota-backend-bytes=1000000", "", Some("too small")),
    ] {
        let found = described(release, words, file, 1_000_000).differences;
        assert!(
            expected.map_or(found.is_empty(), |it| found.iter().any(|found| found.contains(it))),
            "{words}: {found:?}"
        );
    }
}

#[test]
fn the_printed_settings_keep_every_protection_that_the_release_has() {
    let words = "--config-file=f --force-new-cluster --backup-dir=/b --discovery-password=secret";
    let file = "data-dir: /d\nquota-backend-bytes: 2MiB\nwatch-progress-notify-interval: 5s\n";
    let with = |release, more: &str| described(release, words, &format!("{file}{more}"), 4 << 20);
    let plain = with("3.5.16", "");
    for line in ["quota-backend-bytes: 6291456", "experimental-watch-progress-notify-interval: 5000000000"] {
        assert!(plain.is_file && plain.lines.contains(&line.to_owned()), "{plain:?}");
    }
    assert!(!plain.lines.iter().any(|line| line.contains("force") || line.contains("secret")), "{plain:?}");
    assert_eq!(plain.left_out, ["backup-dir"]);
    let revoking = with("3.6.0", "client-transport-security: {trusted-ca-file: /ca, crl-file: /crl}");
    assert!(!revoking.is_file && revoking.lines.contains(&"--client-crl-file=/crl".to_owned()), "{revoking:?}");
    let names = "--trusted-ca-file=/ca --client-cert-allowed-cn=a";
    assert!(described("3.5.16", names, "", 0).is_file);
    assert_eq!(described("3.4.23", names, "", 0).left_out, ["client-cert-allowed-cn (A PROTECTION)"]);
    assert!(described("3.5.0", "--cors=https://a", "", 0).lines.iter().any(|it| it.contains("https://a:443")));
}

/// Values that Fairlead takes for `flag`: as a flag, and in the file.
fn samples(flag: &Flag) -> (&'static [&'static str], &'static [&'static str]) {
    match (flag.name, flag.kind) {
        ("logger", _) => (&["zap", "capnslog"], &["zap", "capnslog"]),
        ("log-outputs", _) => (&["stderr", "stderr,stdout", "default,stdout"], &["[stderr]", "stderr", "[a.log]"]),
        ("log-output", _) => (&["stderr"], &["[stderr]", "stderr"]),
        ("log-level", _) => (&["warn"], &["warn"]),
        ("initial-cluster-state", _) => (&["new"], &["new"]),
        ("proxy", _) => (&["off"], &["'off'", "off"]),
        ("discovery-fallback", _) => (&["exit"], &["exit"]),
        ("v2-deprecation", _) => (&["write-only"], &["write-only"]),
        ("feature-gates", _) => (&["LeaseCheckpoint=true"], &["LeaseCheckpoint=true", "{LeaseCheckpoint: true}"]),
        ("cors", _) => (&["http://a:1"], &["'http://a:1'", "['http://a:1']"]),
        (_, Kind::Bool | Kind::Ignored) => (&["false", "0"], &["false", "no", "'false'"]),
        (_, Kind::Int | Kind::Uint | Kind::Number) => (&["100"], &["100", "1e2", "'100'"]),
        (_, Kind::Bytes) => (&["2097152", "0x200000", "2MiB"], &["2097152", "2MiB"]),
        (_, Kind::Millis) => (&["1000", "1s"], &["1000", "1s"]),
        (_, Kind::Duration) => (&["5s"], &["5000000000", "5s"]),
        (_, Kind::Urls) => (&["http://127.0.0.1:1"], &["'http://127.0.0.1:1'", "['http://127.0.0.1:1']"]),
        (_, Kind::Cluster) => (&["a=http://127.0.0.1:1"], &["a=http://127.0.0.1:1"]),
        (_, Kind::List) => (&["a"], &["a", "[a]"]),
        (_, Kind::Text | Kind::Path) => (&["1"], &["'1'", "1"]),
    }
}

/// etcd rejects this once it has read everything else, and before it opens a file or a socket.
const LAST: (&str, &str) = ("listen-peer-urls", "http://no-address.invalid:1");

#[test]
fn real_etcd_rejects_exactly_the_generated_settings_that_the_model_rejects() {
    let Ok(etcd) = Target::etcd() else { return fairlead_dev::skip!("no etcd here") };
    let version = String::from_utf8(Command::new(etcd.program()).arg("--version").output().unwrap().stdout).unwrap();
    let release: Release = version.split_whitespace().nth(2).unwrap().parse().unwrap();
    let (mut rng, directory) = (StdRng::seed_from_u64(1), tempfile::tempdir().unwrap());
    let names = || table::names().filter(|name| !["config-file", "version", LAST.0].contains(&name.as_str()));
    let keys =
        names().map(|name| (name.clone(), name)).chain(nested_keys().map(|(path, name)| (path, name.to_owned())));

    // Flags, variables, and a line of the file.
    let mut cases = Vec::<(Vec<String>, Vec<(String, String)>, Option<String>)>::new();
    for name in names() {
        for text in samples(known(&name)).0 {
            let (flag, variable) = (vec![format!("--{name}={text}")], vec![(variable(&name), (*text).to_owned())]);
            cases.push((flag.clone(), Vec::new(), None));
            cases.push((
                if rng.random() { flag } else { Vec::new() },
                variable,
                rng.random_bool(0.3).then(String::new),
            ));
        }
    }
    // etcd reads the keys of its proxy only after it has accepted `LAST`, so this test cannot see them.
    for (path, name) in keys.filter(|(path, _)| !path.starts_with("proxy") && path != "discovery-fallback") {
        // No key takes the last value, so it shows whether etcd knows the key.
        for text in [samples(known(&name)).1.choose(&mut rng).unwrap(), "[[1]]"] {
            let line = path.rsplit('.').fold(text.to_owned(), |inner, key| format!("{{{key}: {inner}}}"));
            cases.push((Vec::new(), Vec::new(), Some(line[1..line.len() - 1].to_owned())));
        }
    }
    cases.shuffle(&mut rng);
    if std::env::var_os("FAIRLEAD_QUICK").is_some() {
        cases.truncate(60);
    }
    let (path, mut wrong) = (directory.path().join("etcd.yml"), Vec::new());
    for (mut flags, variables, line) in cases {
        flags.push(
            line.as_ref().map_or(format!("--{}={}", LAST.0, LAST.1), |_| format!("--config-file={}", path.display())),
        );
        std::fs::write(&path, format!("{}: {}\n{}\n", LAST.0, LAST.1, line.as_deref().unwrap_or_default())).unwrap();
        let mut command = Command::new(etcd.program());
        let output = command.args(&flags).envs(variables.clone()).current_dir(&directory).output().unwrap();
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        let args: Vec<OsString> = flags.iter().map(Into::into).collect();
        let exits = Reading::of(release, &args, &variables, &|path| std::fs::read(path)).exits;
        if exits.is_empty() != said.contains("expected IP in URL for binding") {
            wrong.push(format!("{flags:?} {variables:?} {line:?}: {exits:?}, but etcd said {said:.300}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
