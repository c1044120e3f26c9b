//! Follows which keys of etcd's v2 API exist. They cannot be imported, so a move that would lose one is refused.
//!
//! In doubt a key counts as present: a conditional delete may have failed.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use serde::{Deserialize, Serialize};

use super::Error;
use crate::base::time::Time;

/// Further keys are not followed, and count as present.
const KEYS_MAX: usize = 10_000;
const NEVER: u64 = u64::MAX;

/// A file or a directory of the v2 store.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Node {
    /// The year 1 if it has no TTL.
    #[serde(default)]
    expire_time: String,
    children: Option<BTreeMap<String, Node>>,
}

/// etcd's `Request`.
#[derive(Message)]
struct Request {
    #[prost(string, tag = "2")]
    method: String,
    #[prost(bytes = "bytes", tag = "3")]
    path: Bytes,
    #[prost(bool, tag = "5")]
    is_directory: bool,
    #[prost(bytes = "bytes", tag = "6")]
    previous_value: Bytes,
    #[prost(uint64, tag = "7")]
    previous_index: u64,
    #[prost(bool, optional, tag = "8")]
    previous_exists: Option<bool>,
    /// In nanoseconds since 1970, or 0.
    #[prost(int64, tag = "9")]
    expiration: i64,
    #[prost(bool, tag = "12")]
    is_recursive: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct V2Keys {
    /// When each expires, in microseconds since 1970.
    expiries: BTreeMap<String, u64>,
    /// Whether there are any beside those.
    has_more: bool,
}

impl V2Keys {
    /// `root` is the directory `/1` of a snapshot.
    pub(super) fn of(root: &Node) -> V2Keys {
        let (mut keys, mut pending) =
            (V2Keys::default(), Vec::from_iter(root.children.is_some().then(|| ("/1".to_owned(), root, NEVER))));
        while let Some((path, node, inherited)) = pending.pop() {
            let own = node.expire_time.parse::<Time>().ok().filter(|it| it.0 > 0);
            let expires = own.map_or(inherited, |it| it.0.min(inherited));
            match &node.children {
                Some(children) => {
                    pending.extend(children.iter().map(|(name, it)| (format!("{path}/{name}"), it, expires)))
                }
                None => keys.insert(path, expires),
            }
        }
        keys
    }

    fn insert(&mut self, path: String, expires: u64) {
        if self.expiries.len() < KEYS_MAX || self.expiries.contains_key(&path) {
            self.expiries.insert(path, expires);
        } else {
            self.has_more = true;
        }
    }

    /// Takes the v2 request in the log entry at `index`.
    pub(super) fn apply(&mut self, index: u64, request: Bytes) -> Result<(), prost::DecodeError> {
        let request = Request::decode(request)?;
        let path = String::from_utf8_lossy(&request.path).into_owned();
        let is_conditional = !request.previous_value.is_empty() || request.previous_index != 0;
        let expires = if request.expiration > 0 { request.expiration.unsigned_abs() / 1000 } else { NEVER };
        let directory = format!("{path}/");
        let is_below = |key: &String| key.starts_with(&directory) || *key == directory[..directory.len() - 1];
        match request.method.as_str() {
            _ if path != "/1" && !path.starts_with("/1/") => {}
            // It may give the directory a longer TTL, or none.
            "PUT" if request.is_directory => {
                self.expiries.iter_mut().filter(|(key, _)| is_below(key)).for_each(|(_, it)| *it = expires.max(*it))
            }
            "POST" if request.is_directory => {}
            "POST" => self.insert(format!("{path}/{index:020}"), expires),
            "PUT" => match self.expiries.get(&path) {
                None if is_conditional || request.previous_exists == Some(true) => {}

                // The key may have expired by then.
                Some(&before) if is_conditional || request.previous_exists == Some(false) => {
                    self.insert(path, expires.max(before))
                }
                _ => self.insert(path, expires),
            },
            "DELETE" if is_conditional || path == "/1" => {}
            "DELETE" if request.is_recursive => self.expiries.retain(|key, _| !is_below(key)),
            "DELETE" => drop(self.expiries.remove(&path)),
            _ => {}
        }
        Ok(())
    }

    fn first(&self, now: Time) -> Option<&str> {
        self.expiries.iter().find(|(_, expires)| **expires > now.0).map(|(path, _)| path.trim_prefix("/1"))
    }

    pub(super) fn any(&self, now: Time) -> bool {
        self.has_more || self.first(now).is_some()
    }

    pub(super) fn require_none(&self, now: Time) -> Result<(), Error> {
        if !self.any(now) {
            return Ok(());
        }
        let example = self.first(now).map(|path| format!(", such as {path:?}")).unwrap_or_default();
        Err(Error::Invalid(format!(
            "etcd has, or may still have, keys of the v2 API{example}, which cannot be imported; delete them in etcd, or give them up with \
             --v2-deprecation=write-only-drop-data"
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(requests: Vec<Request>) -> V2Keys {
        let mut keys = V2Keys::default();
        (1..).zip(requests).for_each(|(index, it)| keys.apply(index, it.encode_to_vec().into()).unwrap());
        keys
    }

    fn request(method: &str, path: &'static str) -> Request {
        Request { method: method.to_owned(), path: path.into(), ..Request::default() }
    }

    #[test]
    fn deleted_and_expired_keys_do_not_count() {
        let now = Time(5_000);
        let expiring = |expiration| Request { expiration, ..request("PUT", "/1/a") };
        let recursive = |path| Request { is_recursive: true, ..request("DELETE", path) };
        for (requests, any) in [
            (vec![request("PUT", "/0/version")], false),
            (vec![request("PUT", "/1/a")], true),
            (vec![request("PUT", "/1/a"), request("DELETE", "/1/a")], false),
            (vec![request("PUT", "/1/a"), Request { previous_index: 9, ..request("DELETE", "/1/a") }], true),
            (vec![request("POST", "/1/a"), recursive("/1/a")], false),
            (vec![request("PUT", "/1/ab"), recursive("/1/a")], true),
            (vec![expiring(4_000_000)], false),
            (vec![expiring(6_000_000)], true),
            (vec![expiring(1000), Request { previous_exists: Some(false), ..request("PUT", "/1/a") }], true),
            (
                vec![
                    Request { path: "/1/d/a".into(), ..expiring(1000) },
                    Request { is_directory: true, ..request("PUT", "/1/d") },
                ],
                true,
            ),
            (vec![request("PUT", "/1/a"), Request { previous_exists: Some(false), ..expiring(1) }], true),
        ] {
            let keys = after(requests);
            assert_eq!(keys.require_none(now).is_err(), any, "{keys:?}");
        }
    }

    #[test]
    fn a_snapshot_s_empty_and_expired_directories_do_not_count() {
        let any = |json: &str| V2Keys::of(&serde_json::from_str(json).unwrap()).any(Time::now());
        let file = r#"{"ExpireTime":"0001-01-01T00:00:00Z","Children":null}"#;
        assert!(any(&format!(r#"{{"Children":{{"a":{file}}}}}"#)));
        assert!(!any(r#"{"Children":{"a":{"Children":{}}}}"#));
        assert!(!any(&format!(
            r#"{{"Children":{{"a":{{"ExpireTime":"2020-01-01T00:00:00Z","Children":{{"b":{file}}}}}}}}}"#
        )));
    }
}
