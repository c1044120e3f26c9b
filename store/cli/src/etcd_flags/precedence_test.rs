//! Generated mixes of a file, variables, flags and directories, checked against etcd's reading and that of release 0.4.0.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use crate::etcd_flags::environment::variable;
use crate::etcd_flags::{Request, Serve, parse};

const MIXES: u64 = 1_000;
const FILE: &str = "/etc/etcd.yml";
const FAIRLEAD: &str = "member/IDENTITY";
const ETCD: &str = "member/snap/db";

type Source = BTreeMap<&'static str, String>;

/// A setting, values for it, and how to read its effect. `@` stands for the test's directory.
type Row = (&'static str, &'static [&'static str], fn(&Serve) -> String);

const LISTENERS: &[&str] = &["https://10.0.0.1:1", "https://127.0.0.1:1", "http://127.0.0.1:1", "http://0.0.0.0:1"];
const BOOLEANS: &[&str] = &["true", "false"];

/// What clients of an imported member would notice.
const ACCESS: &[Row] = &[
    ("listen-client-urls", LISTENERS, |it| format!("{:?}", it.config.listen_client_urls)),
    ("listen-client-http-urls", LISTENERS, |it| format!("{:?}", it.config.listen_client_http_urls)),
    ("listen-peer-urls", LISTENERS, |it| format!("{:?}", it.config.listen_peer_urls)),
    ("client-cert-auth", BOOLEANS, |it| it.config.client_tls.client_cert_auth.to_string()),
    ("peer-cert-allowed-cn", &["a", "b"], |it| it.config.peer_tls.allowed_cns.join(",")),
    ("tls-min-version", &["TLS1.2", "TLS1.3"], |it| format!("{:?}", it.config.client_tls.min_version)),
    ("peer-skip-client-san-verification", BOOLEANS, |it| it.config.peer_tls.skip_client_san_verification.to_string()),
    ("unsafe-no-fsync", BOOLEANS, |it| it.config.unsafe_no_fsync.to_string()),
    ("force-new-cluster", BOOLEANS, |it| it.config.cluster.force_new_cluster.to_string()),
];
/// The first three are among those that `member add` prints.
const FOUNDING: &[Row] = &[
    // As paths, the names put the default data directory into the test's.
    ("name", &["@/a", "@/b"], |it| it.config.name.clone()),
    ("initial-cluster", &["a=http://a:1", "a=http://a:1,b=http://b:1"], |it| it.config.initial_cluster.to_string()),
    ("initial-cluster-state", &["new", "existing"], |it| format!("{:?}", it.config.initial_cluster_state)),
    ("initial-cluster-token", &["t1", "t2"], |it| it.config.initial_cluster_token.clone()),
];
const DATA_DIR: Row = ("data-dir", &["@/a.etcd", "@/b.etcd", "@/c"], |it| it.config.data_dir.display().to_string());
const WAL_DIR: Row = ("wal-dir", &["@/wal-1", "@/wal-2"], |it| format!("{:?}", it.config.wal_dir));
const HARMLESS: Row = ("snapshot-count", &["5", "6"], |it| it.config.snapshot_count.to_string());

/// The settings that stand in a block of the file, with its side and their key.
const NESTED: [(&str, &str, &str); 3] = [
    ("client-cert-auth", "client", "client-cert-auth"),
    ("peer-cert-allowed-cn", "peer", "allowed-cn"),
    ("peer-skip-client-san-verification", "peer", "skip-client-san-verification"),
];

fn rows() -> impl Iterator<Item = &'static Row> {
    ACCESS.iter().chain(FOUNDING).chain([&DATA_DIR, &WAL_DIR, &HARMLESS])
}

fn read(file: &Source, variables: &Source, flags: &Source) -> Result<Serve, String> {
    let args = flags.iter().map(|(name, value)| format!("--{name}={value}")).chain([format!("--config-file={FILE}")]);
    let environment = variables.iter().map(|(name, value)| (variable(name).into(), value.into()));
    let mut text = String::from("advertise-client-urls: http://a:1\n");
    for side in ["client", "peer"] {
        text += &format!("{side}-transport-security:\n  cert-file: c\n  key-file: k\n  trusted-ca-file: ca\n");
        for (name, _, key) in NESTED.iter().filter(|it| it.1 == side) {
            text.extend(file.get(name).map(|value| format!("  {key}: '{value}'\n")));
        }
    }
    let flat = file.iter().filter(|(name, _)| !NESTED.iter().any(|it| it.0 == **name));
    text.extend(flat.map(|(name, value)| format!("{name}: '{value}'\n")));
    match parse(args.map(Into::into), environment, |_| Ok(text.clone().into())) {
        Ok(Request::Serve(serve)) => Ok(*serve),
        Ok(other) => panic!("{other:?}"),
        Err(error) => Err(error.to_string()),
    }
}

fn touch(path: &Path) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, "").unwrap();
}

#[derive(Debug)]
struct Mix {
    file: Source,
    variables: Source,
    flags: Source,
    /// The file that shows whose data a directory holds.
    occupied: BTreeMap<PathBuf, &'static str>,
}

impl Mix {
    fn generate(rng: &mut StdRng, root: &Path) -> Mix {
        let path = |text: &str| text.replace('@', root.to_str().unwrap());
        let [mut file, variables, flags] = [0.5, 0.17, 0.04].map(|chance| {
            let mut source = Source::new();
            for (name, values, _) in rows() {
                if rng.random_bool(if *name == "data-dir" { chance + 0.25 } else { chance }) {
                    source.insert(name, path(values.choose(rng).unwrap()));
                }
            }
            source
        });
        file.entry("name").or_insert(path("@/a"));
        let mut occupied = BTreeMap::new();
        for directory in DATA_DIR.1.iter().map(|it| PathBuf::from(path(it))) {
            if let Some(sign) = [None, Some(ETCD), Some(FAIRLEAD)].choose(rng).unwrap() {
                touch(&directory.join(sign));
                occupied.insert(directory, *sign);
            }
        }
        Mix { file, variables, flags, occupied }
    }

    /// Returns whether the member starts.
    fn check(&self) -> bool {
        let Mix { file, variables, flags, .. } = self;
        let none = Source::new();
        let etcd = read(file, &none, &none).unwrap();
        let merged = file.clone().into_iter().chain(variables.clone()).chain(flags.clone()).collect();
        let released = read(&merged, &none, &none).unwrap();
        let holds = |serve: &Serve| self.occupied.get(&serve.config.data_dir).copied();
        let ours = match read(file, variables, flags) {
            Ok(ours) => ours,
            Err(error) => {
                let flags = flags.iter().map(|(name, value)| (*name, format!("--{name}={value} "), value));
                let mut all = flags.chain(variables.iter().map(|(n, v)| (*n, format!("{}={v} ", variable(n)), v)));
                let (name, _, value) = all.find(|it| error.starts_with(&it.1)).unwrap_or_else(|| panic!("{error}"));
                assert!(error.contains(FILE) && file.get(name) != Some(value), "{error}");
                let key = NESTED.iter().find(|it| it.0 == name).map_or(name, |it| it.2);
                assert!(file.get(name).is_none_or(|theirs| error.contains(&format!("{key}: {theirs}"))), "{error}");
                return false;
            }
        };

        if holds(&released) == Some(FAIRLEAD) {
            assert_eq!(ours.config.data_dir, released.config.data_dir, "live data is abandoned");
        } else if holds(&etcd).is_some() {
            assert_eq!(ours.config.data_dir, etcd.config.data_dir, "the file's data is passed over");
        } else if file.contains_key("data-dir") && !flags.contains_key("data-dir") {
            assert_eq!(ours.config.data_dir, etcd.config.data_dir);
        }
        let is_variable = |name| variables.contains_key(name) && !flags.contains_key(name);
        let joins = is_variable("initial-cluster")
            && is_variable("initial-cluster-state")
            && variables["initial-cluster-state"] == "existing";
        for (name, _, effect) in ACCESS.iter().chain(FOUNDING).chain([&WAL_DIR]) {
            if flags.contains_key(name) || (joins && FOUNDING[..3].iter().any(|it| it.0 == *name)) {
                assert_eq!(effect(&ours), effect(&released), "{name}");
            } else if file.contains_key(name) || *name == "force-new-cluster" {
                assert_eq!(effect(&ours), effect(&etcd), "{name}");
            }
        }
        for (name, _, effect) in ACCESS.iter().filter(|_| holds(&ours) == Some(ETCD)) {
            assert_eq!(effect(&ours), effect(&etcd), "an import changes {name}");
        }
        // Whichever of the two has run here, no protection of its is lost without an error.
        for before in [&etcd, &released].into_iter().filter(|_| !flags.contains_key("client-cert-auth")) {
            assert!(ours.config.client_tls.client_cert_auth >= before.config.client_tls.client_cert_auth);
        }
        assert_eq!(HARMLESS.2(&ours), HARMLESS.2(&released));

        touch(&ours.config.data_dir.join(FAIRLEAD));
        ours.config.wal_dir.iter().for_each(|directory| touch(&directory.join("0.log")));
        let again = read(file, variables, flags).expect("the next start succeeds");
        rows().for_each(|(name, _, effect)| assert_eq!(effect(&again), effect(&ours), "the next start changes {name}"));
        true
    }
}

/// Prints the mix if its check panics.
struct Report<'a>(u64, &'a Mix);

impl Drop for Report<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("seed {}: {:#?}", self.0, self.1);
        }
    }
}

#[test]
fn generated_mixes_keep_the_data_and_follow_the_file_or_name_the_conflict() {
    let starts = (0..MIXES).filter(|seed| {
        let root = tempfile::tempdir().unwrap();
        let mix = Mix::generate(&mut StdRng::seed_from_u64(*seed), root.path());
        let _report = Report(*seed, &mix);
        mix.check()
    });
    let starts = starts.count() as u64;
    assert!((MIXES / 3..MIXES * 4 / 5).contains(&starts), "{starts} of {MIXES} start");
}

#[test]
fn single_variables_apply_are_ignored_or_conflict() {
    let (applies, ignored, conflicts) = (Some(true), Some(false), None);
    for (name, in_file, value, holds, expected) in [
        ("listen-client-urls", "https://10.0.0.1:1", "http://0.0.0.0:1", FAIRLEAD, ignored),
        ("listen-client-urls", "http://0.0.0.0:1", "http://127.0.0.1:1", FAIRLEAD, conflicts),
        ("listen-client-urls", "", "http://0.0.0.0:1", FAIRLEAD, applies),
        ("listen-client-urls", "", "http://0.0.0.0:1", "", conflicts),
        ("listen-client-urls", "", "https://0.0.0.0:1", "", conflicts),
        ("listen-client-urls", "", "http://127.0.0.1:1", "", applies),
        ("client-cert-auth", "true", "false", ETCD, ignored),
        ("client-cert-auth", "false", "true", FAIRLEAD, conflicts),
        ("client-cert-auth", "", "true", "", applies),
        ("force-new-cluster", "true", "false", FAIRLEAD, conflicts),
        ("initial-cluster-state", "new", "existing", "", conflicts),
        ("initial-cluster-state", "existing", "new", "", ignored),
        ("wal-dir", "", "/no/such/directory", "", applies),
        ("wal-dir", "", "/no/such/directory", ETCD, ignored),
    ] {
        let root = tempfile::tempdir().unwrap();
        if !holds.is_empty() {
            touch(&root.path().join(holds));
        }
        let with = |value: &str| Source::from([("data-dir", root.path().display().to_string()), (name, value.into())]);
        let (effect, none) = (rows().find(|row| row.0 == name).unwrap().2, Source::new());
        let result = read(&with(in_file), &[(name, value.into())].into(), &none).ok();
        let has_applied = result.map(|it| effect(&it) == effect(&read(&with(value), &none, &none).unwrap()));
        assert_eq!(has_applied, expected, "{name}: {in_file:?} beside {value} on {holds:?}");
    }
}

#[test]
fn a_flag_founds_no_cluster_that_the_file_joins() {
    let root = tempfile::tempdir().unwrap();
    let file = [("data-dir", root.path().display().to_string()), ("initial-cluster-state", "existing".into())].into();
    let start = || read(&file, &Source::new(), &[("initial-cluster-state", "new".into())].into()).map(drop);
    assert!(start().unwrap_err().contains("which cluster this member is in"));
    touch(&root.path().join(FAIRLEAD));
    start().unwrap();
}

#[test]
fn a_log_in_the_variables_wal_dir_is_not_abandoned() {
    let root = tempfile::tempdir().unwrap();
    let path = |name| root.path().join(name).display().to_string();
    ["data/member/IDENTITY", "used/0.log"].iter().for_each(|file| touch(&root.path().join(file)));
    let file = [("data-dir", path("data")), ("wal-dir", path("unused"))].into();
    let serve = read(&file, &[("wal-dir", path("used"))].into(), &Source::new()).unwrap();
    assert_eq!(serve.config.wal_dir, Some(path("used").into()));
}

#[test]
fn data_that_fairlead_has_not_served_takes_only_harmless_settings_from_outside_the_file() {
    for signs in [&[ETCD][..], &[FAIRLEAD, super::UNSTARTED]] {
        let root = tempfile::tempdir().unwrap();
        signs.iter().for_each(|sign| touch(&root.path().join(sign)));
        let (file, none) = ([("data-dir", root.path().display().to_string())].into(), Source::new());
        for (name, value, is_harmless) in [
            ("listen-client-urls", "https://0.0.0.0:1", false),
            ("trusted-ca-file", "other", false),
            ("auth-token-ttl", "86400", false),
            ("bcrypt-cost", "4", false),
            ("max-request-bytes", "2000", false),
            ("log-level", "debug", true),
            ("backup-dir", "/backups", true),
            ("election-timeout", "2000", true),
        ] {
            let given = [(name, value.to_owned())].into();
            let starts = [read(&file, &given, &none).is_ok(), read(&file, &none, &given).is_ok()];
            assert_eq!(starts, [is_harmless; 2], "{name} on {signs:?}");
        }
    }
}

#[test]
fn data_counts_as_served_only_if_its_mark_is_known_to_be_gone() {
    let root = tempfile::tempdir().unwrap();
    touch(&root.path().join(FAIRLEAD));
    let file = [("data-dir", root.path().display().to_string())].into();
    let start = || read(&file, &Source::new(), &[("bcrypt-cost", "4".to_owned())].into()).map(drop);
    assert_eq!(start(), Ok(()));
    // A link to itself gives an error, also to root.
    let mark = root.path().join(super::UNSTARTED);
    std::os::unix::fs::symlink(&mark, &mark).unwrap();
    assert!(start().is_err_and(|error| error.contains("restored data")));
}

#[test]
fn a_flag_neither_opens_a_new_member_nor_changes_the_cluster_that_it_founds() {
    let root = tempfile::tempdir().unwrap();
    let mut file = Source::from([("data-dir", root.path().display().to_string())]);
    file.insert("listen-client-urls", "http://127.0.0.1:1,https://10.0.0.1:2".into());
    file.insert("initial-cluster", "default=http://localhost:2380,b=http://b:1".into());
    let start = |flags: &[(&'static str, &str)]| {
        read(&file, &Source::new(), &flags.iter().map(|it| (it.0, it.1.to_owned())).collect()).map(drop)
    };
    let alone = ("initial-cluster", "default=http://localhost:2380");
    assert!(start(&[("listen-client-urls", "http://0.0.0.0:1")]).unwrap_err().contains("would expose"));
    assert!(start(&[("trusted-ca-file", "other")]).unwrap_err().contains("would expose"));
    assert!(start(&[alone]).unwrap_err().contains("which cluster this member is in"));
    start(&[("listen-client-urls", "https://10.0.0.2:2"), alone, ("initial-cluster-state", "existing")]).unwrap();
}

#[test]
fn a_tls_setting_outside_its_block_changes_neither_the_block_nor_an_import() {
    let root = tempfile::tempdir().unwrap();
    let start = |name, value: &str| {
        let file = [("data-dir", root.path().display().to_string()), (name, value.to_owned())].into();
        read(&file, &Source::new(), &Source::new()).map(drop)
    };
    assert!(start("trusted-ca-file", "other").unwrap_err().contains("and trusted-ca-file disagree"));
    start("client-crl-file", "crl").unwrap();
    touch(&root.path().join(ETCD));
    assert!(start("client-crl-file", "crl").unwrap_err().contains("client-transport-security.crl-file"));
}

#[test]
fn etcds_directory_is_not_imported_while_the_one_that_was_served_instead_is_missing() {
    let root = tempfile::tempdir().unwrap();
    let [old, live] = ["old", "live"].map(|name| root.path().join(name));
    [old.join(ETCD), live.join(FAIRLEAD)].iter().for_each(|path| touch(path));
    let [file, variables] = [&old, &live].map(|it| Source::from([("data-dir", it.display().to_string())]));
    let start = || read(&file, &variables, &Source::new());
    start().unwrap().notices.iter().for_each(super::Notice::record);
    fs::remove_dir_all(&live).unwrap();
    assert!(start().unwrap_err().contains("which is missing now"));
    fs::remove_file(old.join(super::PASSED_OVER)).unwrap();
    assert_eq!(start().unwrap().config.data_dir, old);
}
