//! The ConfigMap by which other apiservers learn whom to trust.
//!
//! Several apiservers may have different files: each adds its own and takes nothing away but what has expired.
//! Source: kubernetes `pkg/controlplane/controller/clusterauthenticationtrust`.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use fairlead_api::gvk::GroupResource;
use fairlead_api::object::{Map, Object};
use fairlead_api::status::Status;
use fairlead_tls::{Certificate, pem};
use serde_json::json;

use super::ensure::{Place, ensure, object};
use crate::authn::certificate::Authorities;
use crate::config::RequestHeader;
use crate::objects::Objects;

static CONFIG_MAPS: GroupResource = GroupResource::of("", "configmaps");
const NAME: &str = "extension-apiserver-authentication";
/// Clocks may differ by this much.
const SLACK: Duration = Duration::from_secs(300);

/// Whom this apiserver trusts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Trust {
    /// CAs of clients, in PEM; empty for none.
    pub client_ca: String,
    /// The CAs of a front proxy in PEM, and how it says who asks; `None` if none is trusted.
    pub request_header: Option<(String, RequestHeader)>,
}

/// The CAs that authentication uses, whose files may change while the apiserver runs.
#[derive(Debug, Default)]
pub(crate) struct ReloadedCas {
    pub(crate) client: Option<Authorities>,
    pub(crate) request_header: Option<Authorities>,
}

impl ReloadedCas {
    /// `configured`, with the CAs that are trusted now.
    pub(super) fn applied_to(&self, configured: &Trust) -> Trust {
        let mut trust = configured.clone();
        if let Some(authorities) = &self.client {
            trust.client_ca = authorities.pem();
        }
        if let (Some((ca, _)), Some(authorities)) = (&mut trust.request_header, &self.request_header) {
            *ca = authorities.pem();
        }
        trust
    }
}

pub(super) async fn ensure_trust(objects: &dyn Objects, trust: &Trust) -> Result<(), Status> {
    let place = Place { resource: &CONFIG_MAPS, namespace: "kube-system", name: NAME };
    ensure(objects, place, |now| combined(trust, now, SystemTime::now())).await
}

fn combined(trust: &Trust, now: Option<&Object>, time: SystemTime) -> Option<Object> {
    let empty = Map::new();
    let old = now.and_then(|now| now.fields.get("data")?.as_map()).unwrap_or(&empty);
    let mut data = Map::new();
    let mut set = |name: &'static str, text: String| {
        if !text.is_empty() {
            data.insert(name, text);
        }
    };
    let certificates = |name: &str, own: &str| bundle(&[old.text(name).unwrap_or_default(), own], time);
    set("client-ca-file", certificates("client-ca-file", &trust.client_ca));
    let none = Default::default();
    let (ca, header) = trust.request_header.as_ref().unwrap_or(&none);
    let ca = certificates("requestheader-client-ca-file", ca);
    if !ca.is_empty() {
        set("requestheader-client-ca-file", ca);
        for (name, own) in [
            ("requestheader-allowed-names", &header.allowed_names),
            ("requestheader-username-headers", &header.username_headers),
            ("requestheader-uid-headers", &header.uid_headers),
            ("requestheader-group-headers", &header.group_headers),
            ("requestheader-extra-headers-prefix", &header.extra_prefixes),
        ] {
            let known: Vec<String> = serde_json::from_str(old.text(name).unwrap_or("[]")).unwrap_or_default();
            let mut all: Vec<&String> = Vec::new();
            for each in known.iter().chain(own) {
                if !all.contains(&each) {
                    all.push(each);
                }
            }
            set(name, json!(all).to_string());
        }
    }
    if now.is_some() && data == *old {
        return None;
    }
    let mut wanted = now.cloned().unwrap_or_else(|| {
        object(&json!({
            "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": NAME, "namespace": "kube-system"},
        }))
    });
    wanted.fields.insert("data", data);
    Some(wanted)
}

/// All different certificates that are still valid, as PEM.
fn bundle(texts: &[&str], time: SystemTime) -> String {
    let oldest = (time - SLACK).duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let mut all = Vec::new();
    for der in texts.iter().flat_map(|text| pem::certificates(text.as_bytes())) {
        let end = Certificate::from_der(&der).map(|certificate| certificate.not_after());
        if end.is_ok_and(|end| u64::try_from(end).is_ok_and(|end| end > oldest)) && !all.contains(&der) {
            all.push(der);
        }
    }
    all.iter().map(|der| pem::encode("CERTIFICATE", der)).collect()
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair};

    use super::*;

    fn certificate(name: &str) -> String {
        let key = KeyPair::generate().unwrap();
        CertificateParams::new(vec![name.to_owned()]).unwrap().self_signed(&key).unwrap().pem()
    }

    #[test]
    fn apiservers_add_their_own_and_take_nothing_away() {
        let (a, b) = (certificate("a"), certificate("b"));
        let header = |name: &str, ca: &str| {
            (ca.to_owned(), RequestHeader { allowed_names: vec![name.to_owned()], ..RequestHeader::default() })
        };
        let one = Trust { client_ca: a.clone(), request_header: None };
        let two = Trust { client_ca: b.clone(), request_header: Some(header("proxy", &a)) };
        let now = SystemTime::now();
        let first = combined(&one, None, now).unwrap();
        assert_eq!(combined(&one, Some(&first), now), None);
        let both = combined(&two, Some(&first), now).unwrap();
        assert_eq!((combined(&one, Some(&both), now), combined(&two, Some(&both), now)), (None, None));
        let data = both.fields.get("data").and_then(|data| data.as_map()).unwrap();
        assert_eq!(data.text("client-ca-file").unwrap().matches("BEGIN CERTIFICATE").count(), 2);
        assert_eq!(data.text("requestheader-allowed-names"), Some(r#"["proxy"]"#));
        // What has expired goes.
        let later = now + Duration::from_secs(10_000 * 365 * 86_400);
        assert_eq!(
            combined(&Trust::default(), Some(&both), later)
                .unwrap()
                .fields
                .get("data")
                .unwrap()
                .as_map()
                .unwrap()
                .len(),
            0
        );
    }
}
