//! The Lease by which it can be seen which apiservers there are.
//!
//! Its name is a hash of the host's name. Source: apiserver `pkg/server/config.go` (`APIServerIdentity`), kubernetes
//! `pkg/controlplane/apiserver/server.go`.

use fairlead_api::gvk::GroupResource;
use fairlead_api::object::{Object, Value};
use fairlead_api::status::Status;
use fairlead_api::time::Precision;
use serde_json::json;
use sha2::{Digest as _, Sha256};

use super::ensure::{Place, ensure, object};
use crate::objects::Objects;
use crate::registry::world::{Real, World as _, uid};

static LEASES: GroupResource = GroupResource::of("coordination.k8s.io", "leases");
/// After an hour without renewal the apiserver counts as gone.
const DURATION_SECONDS: i64 = 3_600;

#[derive(Debug)]
pub(super) struct Identity {
    host: String,
    name: String,
    /// Differs from start to start.
    holder: String,
}

/// The name of the apiserver on a host, as in `apiserver-eqt…`.
pub(crate) fn identity(host: &str) -> String {
    let mut hash = Sha256::new();
    for part in [host, "kube-apiserver"] {
        // Both with their lengths before them.
        hash.update(u16::try_from(part.len()).unwrap_or(u16::MAX).to_be_bytes());
        hash.update(part);
    }
    format!("apiserver-{}", base32(&hash.finalize()[..16]))
}

/// RFC 4648, lower case, without padding.
fn base32(bytes: &[u8]) -> String {
    const DIGITS: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz234567";
    let digit = |place: usize| {
        let (byte, shift) = (place * 5 / 8, place * 5 % 8);
        let pair = u16::from_be_bytes([bytes[byte], bytes.get(byte + 1).copied().unwrap_or(0)]);
        char::from(DIGITS[usize::from(pair >> (11 - shift) & 31)])
    };
    (0..(bytes.len() * 8).div_ceil(5)).map(digit).collect()
}

impl Identity {
    pub(super) fn new() -> Identity {
        let host = rustix::system::uname().nodename().to_string_lossy().to_lowercase();
        let name = identity(&host);
        let holder = format!("{name}_{}", uid(&Real));
        Identity { host, name, holder }
    }

    pub(super) async fn renew(&self, objects: &dyn Objects) -> Result<(), Status> {
        let now = Real.now().format(Precision::Micros);
        let wanted = object(&json!({
            "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
            "metadata": {
                "name": self.name, "namespace": "kube-system",
                "labels": {"apiserver.kubernetes.io/identity": "kube-apiserver", "kubernetes.io/hostname": self.host},
            },
            "spec": {
                "holderIdentity": self.holder, "leaseDurationSeconds": DURATION_SECONDS,
                "acquireTime": now, "renewTime": now,
            },
        }));
        let place = Place { resource: &LEASES, namespace: "kube-system", name: &self.name };
        ensure(objects, place, |now| self.renewed(&wanted, now)).await
    }

    fn renewed(&self, wanted: &Object, now: Option<&Object>) -> Option<Object> {
        let Some(now) = now else { return Some(wanted.clone()) };
        let (mut changed, spec) = (now.clone(), wanted.fields.get("spec")?);
        let renewed = spec.at(&["renewTime"]).and_then(Value::as_str).unwrap_or_default();
        let is_renewed = |lease: &Object| {
            lease.fields.get("spec").and_then(|spec| spec.at(&["renewTime"])).and_then(Value::as_str) == Some(renewed)
        };
        if is_renewed(now) {
            return None;
        }
        match now.fields.get("spec").and_then(|spec| spec.at(&["holderIdentity"])).and_then(Value::as_str) {
            Some(holder) if holder == self.holder => {
                changed.fields.map_entry("spec").insert("renewTime", renewed);
            }
            // A former process of this host.
            _ => drop(changed.fields.insert("spec", spec.clone())),
        }
        Some(changed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn base32_is_that_of_the_rfc() {
        for (text, expected) in [("f", "my"), ("fo", "mzxq"), ("foo", "mzxw6"), ("foobar", "mzxw6ytboi")] {
            assert_eq!(base32(text.as_bytes()), expected);
        }
        assert_eq!(identity("a").len(), "apiserver-".len() + 26);
        assert_ne!(identity("a"), identity("b"));
    }
}
