//! JWTs that one of ours and a real etcd issue to each other's clients.

use fairlead_chaos_tests::cluster::process::Target;
use fairlead_tls::pem;

use super::message::{key, message, name, password};
use super::session::{BAD_TOKEN, DENIED, OK, OLD_REVISION, ROOT_PASSWORD, Session, etcd_is_3_4, start};

/// The value of `--auth-token` with one file of the TLS crate's test keys.
pub(super) fn options(method: &str, option: &str, file: &str) -> String {
    format!("jwt,sign-method={method},{option}={}", testdata(file))
}

fn testdata(file: &str) -> String {
    // Not the directory of the build: clones share their target directory.
    format!("{}/../../lib/tls/testdata/{file}", std::env::current_dir().unwrap().display())
}

async fn exchange(method: &str, file: &str) {
    // etcd reads only the first block of the file.
    let block = pem::file_blocks(&std::fs::read(testdata(file)).unwrap()).pop().unwrap();
    let key_file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&key_file, pem::encode(&block.label, &block.bytes)).unwrap();
    let flag = format!("--auth-token=jwt,sign-method={method},priv-key={}", key_file.path().display());
    let flags = [flag.as_str()];
    let clusters = tokio::join!(start(crate::settings::ours(), 1, &flags), start(Target::etcd().unwrap(), 1, &flags));
    let urls = [clusters.0.client_urls().remove(0), clusters.1.client_urls().remove(0)];
    for url in &urls {
        Session::new(url).enable().await;
    }
    for (issuer, verifier) in [(&urls[0], &urls[1]), (&urls[1], &urls[0])] {
        let alice = Session::new(issuer).alice().await.at(verifier);
        assert_eq!(alice.outcome("KV/Put", key("app/a")).await, OK, "{method}");
        assert_eq!(alice.outcome("KV/Range", key("secret")).await, DENIED, "{method}");
    }
    // A change outdates every token for keys, and none for administration.
    let root = Session::new(&urls[0]).root().await;
    root.must("Auth/RoleAdd", name("another")).await;
    assert_eq!(root.outcome("KV/Put", key("a")).await, OLD_REVISION);
    assert_eq!(root.outcome("KV/Range", key("a")).await, OLD_REVISION);
    assert_eq!(root.outcome("Auth/RoleList", message()).await, OK);
}

#[tokio::test]
async fn tokens_are_interchangeable_with_etcds() {
    let mut methods = vec![("RS256", "rsa.key"), ("ES512", "p521.key"), ("HS384", "p256.key")];
    // etcd 3.4 signs PSS with a longer salt than RFC 7518 allows.
    if !etcd_is_3_4() {
        methods.push(("PS256", "rsa-pkcs8.key"));
    }
    futures::future::join_all(methods.into_iter().map(|(method, file)| exchange(method, file))).await;
}

#[tokio::test]
async fn a_member_with_only_the_public_key_verifies_and_does_not_issue() {
    let flag = |option, file| format!("--auth-token={}", options("RS256", option, file));
    let issuing = start(crate::settings::ours(), 1, &[&flag("priv-key", "rsa.key")]).await;
    let verifying = start(crate::settings::ours(), 1, &[&flag("pub-key", "rsa.crt")]).await;
    let (issuer, verifier) = (Session::new(&issuing.client_urls()[0]), Session::new(&verifying.client_urls()[0]));
    tokio::join!(issuer.enable(), verifier.enable());
    let login = verifier.outcome("Auth/Authenticate", password("root", ROOT_PASSWORD)).await;
    assert_eq!(login, "Unknown: auth: token signing attempted with verify-only key");
    let root = issuer.root().await;
    assert_eq!(root.at(&verifying.client_urls()[0]).outcome("KV/Put", key("a")).await, OK);
    // To the verifier, this token is like one from before a restore: its revision has not been reached.
    root.must("Auth/RoleAdd", name("another")).await;
    let ahead = issuer.root().await.at(&verifying.client_urls()[0]);
    assert_eq!(ahead.outcome("KV/Put", key("a")).await, BAD_TOKEN);
}
