//! Messages are written with the names of `AWS_` variables. This puts in the names that the user wrote instead.

use std::collections::BTreeMap;

/// The variables that a server sets from its `etcd-s3-*` keys.
const K3S_KEYS: [(&str, &str); 11] = [
    ("AWS_ACCESS_KEY_ID", "etcd-s3-access-key"),
    ("AWS_ALLOW_HTTP", "etcd-s3-insecure"),
    ("AWS_ALLOW_INVALID_CERTIFICATES", "etcd-s3-skip-ssl-verify"),
    ("AWS_CA_BUNDLE", "etcd-s3-endpoint-ca"),
    ("AWS_ENDPOINT_URL", "etcd-s3-endpoint"),
    ("AWS_PROXY_URL", "etcd-s3-proxy"),
    ("AWS_REGION", "etcd-s3-region"),
    ("AWS_SECRET_ACCESS_KEY", "etcd-s3-secret-key"),
    ("AWS_SESSION_TOKEN", "etcd-s3-session-token"),
    ("AWS_TIMEOUT", "etcd-s3-timeout"),
    ("AWS_VIRTUAL_HOSTED_STYLE_REQUEST", "etcd-s3-bucket-lookup-type"),
];

/// The replacement for each variable's name.
#[derive(Clone, Default)]
pub(super) struct Wording(BTreeMap<String, String>);

impl Wording {
    pub(super) fn k3s() -> Wording {
        Wording(K3S_KEYS.into_iter().map(|(variable, key)| (variable.into(), key.into())).collect())
    }

    pub(super) fn rename(&mut self, variable: String, name: String) {
        self.0.insert(variable, name);
    }

    pub(super) fn apply(&self, message: &str) -> String {
        let is_separator = |c: char| !c.is_ascii_alphanumeric() && c != '_';
        let reworded = message.split_inclusive(is_separator).flat_map(|piece| {
            let (word, separator) = piece.split_at(piece.trim_end_matches(is_separator).len());
            [self.0.get(word).map_or(word, String::as_str), separator]
        });
        reworded.collect()
    }
}
