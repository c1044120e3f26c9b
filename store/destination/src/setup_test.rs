//! How people set a destination up: narrow keys, shared directories, proxies, and settings from elsewhere.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use crate::destination_test::{NO_KEYS, PREFIX, assert_says, check_contract, file, open};
use crate::location::Location;
use crate::mock_test::{Bucket, error, listen, ok, serve};
use crate::s3::Settings;
use crate::{Destination, parse_profile};

/// Set in a test's own child process.
const STEP: &str = "DESTINATION_TEST_STEP";

/// Runs the current test again, for what belongs to a process: its environment, directory or user.
fn in_child(step: &str, prepare: impl FnOnce(&mut Command) -> &mut Command) {
    // Another user may have no access to the program's path.
    let own = Path::new("/proc/self/exe");
    let mut command = Command::new(if own.exists() { own.into() } else { std::env::current_exe().unwrap() });
    command.args(["--exact", std::thread::current().name().unwrap()]).env(STEP, step);
    let output = prepare(&mut command).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && text.contains(" 1 passed"), "{text}");
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

fn pairs(all: &[(&str, &str)]) -> Vec<(String, String)> {
    all.iter().map(|&(name, value)| (name.into(), value.into())).collect()
}

/// Responds with the request's key ID, region and token.
fn echo_signer() -> String {
    serve(|request| {
        let scope: Vec<&str> = request.headers["authorization"].split_once('=').unwrap().1.split('/').collect();
        let token = request.headers.get("x-amz-security-token").map_or("-", String::as_str);
        ok(&format!("{} {} {token}", scope[0], scope[2]))
    })
}

#[test]
fn a_key_for_one_folder_finds_that_it_is_no_object() {
    let (url, bucket) = Bucket::start(|it| {
        let target = it.query.get("prefix").unwrap_or(&it.key);
        (it.method != "PUT" && !target.starts_with(&format!("{PREFIX}/prod/"))).then(|| error(it, 403, "AccessDenied"))
    });
    let it = open(&url, &[]).unwrap();
    it.put("prod/a", "a".into()).unwrap();
    it.put("prod", "unseen".into()).unwrap();
    assert_eq!(["prod", "prod/a", "prod/b"].map(|name| it.exists(name).unwrap()), [false, true, false]);
    assert_says(it.exists("test").unwrap_err(), "access is denied");
    assert_says(it.upload_new("prod", file(b"new").as_file()).unwrap_err(), "access is denied");
    assert_eq!(bucket.lock().unwrap().objects[&format!("{PREFIX}/prod")], b"unseen");
}

#[test]
fn a_denied_read_is_absence_only_if_a_listing_proves_it() {
    let (url, _) =
        Bucket::start(|it| (it.method == "GET" && it.query.is_empty()).then(|| error(it, 403, "AccessDenied")));
    let it = open(&url, &[]).unwrap();
    it.put("ab", "a".into()).unwrap();
    assert_says(it.get("ab", 1).unwrap_err(), "access is denied");
    assert_eq!(it.get("a", 1).unwrap_err().kind(), ErrorKind::NotFound);
}

#[test]
fn new_files_are_for_the_group_only_in_a_shared_root() {
    let (private, shared) = ([0o700, 0o700, 0o600], [0o770, 0o770, 0o660]);
    for (mode, expected) in [(0o770, shared), (0o2750, shared), (0o755, private), (0o1777, private), (0o2700, private)]
    {
        let root = TempDir::new().unwrap();
        set_mode(root.path(), mode);
        check_contract(&Destination::open(root.path().to_str().unwrap()).unwrap());
        let found = ["t", "t/c", "t/c/a"].map(|name| root.path().join(name).metadata().unwrap().mode() & 0o777);
        assert_eq!(found, expected, "{mode:o}");
    }
}

#[test]
fn users_of_one_group_share_a_directory() {
    const GROUP: u32 = 61_000;
    if let Ok(step) = std::env::var(STEP) {
        let it = Destination::open(".").unwrap();
        match step.as_str() {
            "first" => it.put("t/c/a", "a".into()).unwrap(),
            "second" => {
                assert_eq!(it.get("t/c/a", 1).unwrap(), "a");
                it.put("t/c/b", "b".into()).unwrap();
                it.delete(&["t/c/a".into()]).unwrap();
            }
            _ => {
                assert_says(it.put("t/c/c", "c".into()).unwrap_err(), "./t has owner 61001, group 61000 and mode 2770")
            }
        }
        return;
    }
    let root = TempDir::new().unwrap();
    if root.path().metadata().unwrap().uid() != 0 {
        return fairlead_dev::skip!("other users need root");
    }
    chown(&root, None, Some(GROUP)).unwrap();
    set_mode(root.path(), 0o775);
    for (step, user, group) in [("first", 61_001, GROUP), ("second", 61_002, GROUP), ("other", 61_003, 61_003)] {
        in_child(step, |it| it.current_dir(&root).uid(user).gid(group));
    }
    Destination::open(root.path().to_str().unwrap()).unwrap().put("of-root", "".into()).unwrap();
    assert_eq!(root.path().join("of-root").metadata().unwrap().gid(), GROUP);
}

#[test]
fn a_permission_error_names_the_owner_and_mode() {
    if std::env::var_os(STEP).is_some() {
        let (it, owner) = (Destination::open(".").unwrap(), fs::metadata("closed").unwrap());
        let expected = format!("./closed has owner {}, group {} and mode 0000", owner.uid(), owner.gid());
        assert_says(it.list("closed", "").unwrap_err(), &expected);
        assert_says(it.exists("closed/a").unwrap_err(), &expected);
        assert_says(it.get("closed/a", 1).unwrap_err(), &expected);
        assert_says(it.put("closed/a", "".into()).unwrap_err(), &expected);
        assert_says(it.put("closed/a/b", "".into()).unwrap_err(), &expected);
        assert_says(it.delete(&["closed/a".into()]).unwrap_err(), &expected);
        return;
    }
    let root = TempDir::new().unwrap();
    let closed = root.path().join("closed");
    fs::create_dir(&closed).unwrap();
    set_mode(root.path(), 0o777);
    set_mode(&closed, 0);
    let is_root = closed.metadata().unwrap().uid() == 0;
    in_child("check", |it| if is_root { it.uid(61_001).gid(61_001) } else { it }.current_dir(&root));
    set_mode(&closed, 0o700);
}

#[test]
fn a_location_on_another_machine_is_rejected_unless_the_directory_exists() {
    if std::env::var_os(STEP).is_none() {
        let root = TempDir::new().unwrap();
        return in_child("check", |it| it.current_dir(&root));
    }
    assert_says(Destination::open("~/archive").unwrap_err(), "no shell has expanded");
    for text in ["nas:/export/archive", "host:9000/backups", "remote:backups", "id:hidden@[::1]:/a", r"\\nas\share"] {
        let error = Destination::open(text).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidInput);
        assert_says(error, "put ./ before it");
        assert_says(Destination::of_object(&format!("{text}/a.db")).unwrap_err(), "put ./ before it");
        Destination::open(&format!("./{text}")).unwrap().put("a.db", "a".into()).unwrap();
        assert!(Destination::open(text).unwrap().exists("a.db").unwrap());
    }
    assert!(Destination::open("backups/13:20").is_ok() && Destination::of_object("13:20.db").is_ok());
}

#[test]
fn no_proxy_covers_an_ip_address() {
    if let Ok(expected) = std::env::var(STEP) {
        let key = pairs(&[("AWS_ACCESS_KEY_ID", "a"), ("AWS_SECRET_ACCESS_KEY", "b"), ("AWS_ALLOW_HTTP", "true")]);
        let (parent, name) = Destination::of_object_with("s3://backups/a", &key).unwrap();
        return assert_eq!(parent.get(&name, 9).unwrap(), expected);
    }
    let (proxy, server) = (serve(|_| ok("proxy")), serve(|_| ok("server")));
    let among = format!("other.test, {}", server.trim_start_matches("http://"));
    for (list, expected) in
        [("*", "server"), (&among, "server"), ("127.0.0.0/8", "server"), ("127.0.0.1:1", "proxy"), ("", "proxy")]
    {
        let variables = [("HTTP_PROXY", &*proxy), ("NO_PROXY", list), ("AWS_ENDPOINT_URL", &server), (STEP, expected)];
        in_child(expected, |it| it.env_clear().envs(variables).env("AWS_ALLOW_HTTP", "false"));
        let own = open(&server, &[("AWS_PROXY_URL", &proxy), ("AWS_PROXY_EXCLUDES", list)]).unwrap();
        assert_eq!(own.get("a", 9).unwrap(), expected, "{list}");
    }
}

#[test]
fn a_servers_errors_name_its_own_keys() {
    let k3s = ("FAIRLEAD_S3_SETTINGS", "k3s");
    for (status, code, expected) in [
        (403, "InvalidAccessKeyId", "check etcd-s3-access-key ("),
        (403, "SignatureDoesNotMatch", "check etcd-s3-secret-key ("),
        (400, "InvalidRegion", "check etcd-s3-region and etcd-s3-endpoint ("),
    ] {
        let it = open(&serve(move |it| error(&it, status, code)), &[k3s]).unwrap();
        assert_says(it.put("a", "".into()).unwrap_err(), expected);
    }
    let url = listen(drop);
    assert_says(open(&url, &[k3s, NO_KEYS[1]]).unwrap_err(), "both etcd-s3-access-key and etcd-s3-secret-key");
    assert_says(open(&url, &[k3s, ("AWS_ENDPOINT_URL_STS", "x")]).unwrap_err(), "AWS_ENDPOINT_URL_STS must");
}

#[test]
fn given_variables_displace_the_inherited_token_and_endpoint() {
    let inherited = pairs(&[
        ("AWS_ACCESS_KEY_ID", "old"),
        ("AWS_SECRET_ACCESS_KEY", "old"),
        ("AWS_SESSION_TOKEN", "old"),
        ("AWS_ENDPOINT_URL_S3", &serve(|_| ok("the wrong server"))),
        ("AWS_ALLOW_HTTP", "true"),
        ("AWS_REGION", "kept"),
    ]);
    let given = [("AWS_ACCESS_KEY_ID", "new"), ("AWS_SECRET_ACCESS_KEY", "new"), ("AWS_ENDPOINT_URL", &echo_signer())];
    let settings = Settings::overriding(inherited.into_iter().collect(), &pairs(&given));
    let it = Destination::new(Location::parse("s3://backups").unwrap(), &settings).unwrap();
    assert_eq!(it.get("a", 99).unwrap(), "new kept -");
}

#[test]
fn a_profile_is_read_as_people_save_it() {
    let text = "\u{feff}[default] ; ours\r\n# region = no\r\n  AWS_Access_Key_ID=id  # note\r\nregion: 'r'\r\nstray\r\n\
                s3 =\r\n  region = nested\r\naws_secret_access_key = \"a#b;c/+=\"\r\n[other]\r\nregion = other";
    let expected = pairs(&[("aws_access_key_id", "id"), ("aws_secret_access_key", "a#b;c/+="), ("region", "r")]);
    let wide: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [text.as_bytes(), &wide] {
        assert_eq!(parse_profile(bytes, "default", false), BTreeMap::from_iter(expected.clone()));
    }
    let config = b"[profile a]\nx = 1\n[a]\nx = 2\n[sso-session a]\nx = 3\n[profile a\nx = 4";
    assert_eq!([true, false].map(|is_config| parse_profile(config, "a", is_config)["x"].clone()), ["1", "2"]);
}

#[test]
fn the_files_in_the_home_directory_give_a_key_if_the_variables_do_not() {
    let (home, url) = (TempDir::new().unwrap(), echo_signer());
    let key = |profile, id| format!("[{profile}]\naws_access_key_id = {id}\naws_secret_access_key = hidden\n");
    fs::create_dir(home.path().join(".aws")).unwrap();
    let credentials = key("default", "d") + &key("role", "r") + &key("b", "b") + "aws_session_token = t\n";
    let config =
        key("profile c", "c") + "[default]\nregion = one\n[profile b]\nregion = two\n[profile role]\nrole_arn = x";
    for (name, text) in [(".aws/credentials", credentials), (".aws/config", config), ("own", key("default", "o"))] {
        fs::write(home.path().join(name), text).unwrap();
    }
    let home = ("HOME", home.path().to_str().unwrap());
    let with = |url: &str, more| open(url, &[NO_KEYS[0], NO_KEYS[1], home, more]);
    for (more, expected) in [
        (home, "d one -"),
        (("AWS_PROFILE", "b"), "b two t"),
        (("AWS_PROFILE", "c"), "c us-east-1 -"),
        (("AWS_DEFAULT_REGION", "set"), "d set -"),
        (("AWS_SHARED_CREDENTIALS_FILE", "~/own"), "o one -"),
    ] {
        assert_eq!(with(&url, more).unwrap().get("a", 99).unwrap(), expected);
    }
    assert_eq!(open(&url, &[home]).unwrap().get("a", 99).unwrap(), "hidden-id us-east-1 hidden-token");
    for (more, expected) in [
        (("AWS_PROFILE", "absent"), "AWS_PROFILE needs aws_access_key_id"),
        (("AWS_PROFILE", "role"), "role_arn"),
        (("AWS_SHARED_CREDENTIALS_FILE", "~/absent"), "/absent: No such file"),
        (("AWS_SECRET_ACCESS_KEY", "hidden"), "incomplete credentials"),
    ] {
        assert_says(with(&url, more).unwrap_err(), expected);
    }
    let wrong = with(&serve(|it| error(&it, 403, "SignatureDoesNotMatch")), home).unwrap();
    assert_says(wrong.get("a", 1).unwrap_err(), &format!("check aws_secret_access_key in {}/.aws/credentials", home.1));
}
