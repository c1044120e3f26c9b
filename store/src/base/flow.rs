//! Flows: who asks, and under which prefix. A member shares what is scarce among them.
//!
//! Both halves are needed. kube-apiserver is one client for a runaway and for the scheduler, and several teams may use one
//! prefix.

use std::fmt;
use std::net::IpAddr;

use bytes::Bytes;

/// A prefix ends within this many bytes of its key.
const PREFIX_BYTES_MAX: usize = 128;

/// In place of a prefix, for requests about leases.
pub(crate) const LEASES: Bytes = Bytes::from_static(b"(leases)");
/// In place of a prefix, for the other requests that name no key.
pub(crate) const ADMIN: Bytes = Bytes::from_static(b"(admin)");

/// Who sends a request. The connection would not do: a program can have many, and each call of etcdctl has a new one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) enum Client {
    /// This member itself.
    #[default]
    Member,
    /// A user, or else the common name of a certificate.
    Named(Bytes),
    Address(IpAddr),
    /// Whoever has neither a name nor an address, as on a unix socket.
    Local,
    /// The clients for which a table has no room.
    Others,
}

impl fmt::Display for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Client::Member => f.write_str("(member)"),
            Client::Named(name) => String::from_utf8_lossy(name).escape_debug().fmt(f),
            Client::Address(address) => address.fmt(f),
            Client::Local => f.write_str("(local)"),
            Client::Others => f.write_str("(others)"),
        }
    }
}

/// One client's requests under one prefix.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Flow {
    pub(crate) client: Client,
    pub(crate) prefix: Bytes,
}

impl Flow {
    /// A copy that does not keep its request's buffer alive.
    pub(crate) fn detached(&self) -> Flow {
        Flow { client: self.client.clone(), prefix: Bytes::copy_from_slice(&self.prefix) }
    }
}

impl fmt::Display for Flow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.client, self.prefix.escape_ascii())
    }
}

/// The first `count` segments of `key`, without its last one. A leading slash ends no segment.
fn segments(key: &[u8], count: usize) -> &[u8] {
    let root = usize::from(key.first() == Some(&b'/'));
    let slashes = (root..key.len().min(PREFIX_BYTES_MAX)).filter(|at| key[*at] == b'/');
    &key[..slashes.take(count).last().map_or(root, |at| at + 1)]
}

/// The key up to its second segment, such as `/registry/leases/`. It never includes the last segment.
pub(crate) fn prefix(key: &[u8]) -> &[u8] {
    segments(key, 2)
}

/// [`prefix`], sharing the key's buffer.
pub(crate) fn shared_prefix(key: &Bytes) -> Bytes {
    key.slice(..prefix(key).len())
}

/// The key up to its first segment, such as `/registry/`.
pub(crate) fn first_segment(key: &[u8]) -> &[u8] {
    segments(key, 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_has_two_segments_and_never_the_last() {
        let long = format!("/a/{}/key", "x".repeat(PREFIX_BYTES_MAX));
        for (key, first, expected) in [
            ("/registry/leases/kube-system/scheduler", "/registry/", "/registry/leases/"),
            ("/registry/pods/", "/registry/", "/registry/pods/"),
            ("/registry/health", "/registry/", "/registry/"),
            ("lock/694d", "lock/", "lock/"),
            ("a/b/c/d", "a/", "a/b/"),
            ("/key", "/", "/"),
            ("compact_rev_key", "", ""),
            ("", "", ""),
            (&long, "/a/", "/a/"),
        ] {
            assert_eq!(prefix(key.as_bytes()), expected.as_bytes(), "{key}");
            assert_eq!(first_segment(key.as_bytes()), first.as_bytes(), "{key}");
        }
    }

    #[test]
    fn a_flow_is_printed_without_control_characters() {
        let flow = Flow { client: Client::Named("a\nb".into()), prefix: "/\x1b/".into() };
        assert_eq!(flow.to_string(), r"a\nb /\x1b/");
    }
}
