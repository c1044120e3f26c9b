//! What a request presents to identify its user, not yet verified.

use std::sync::Arc;

use bytes::Bytes;
use http::{Extensions, HeaderMap, HeaderName, HeaderValue};

use super::Identity;
use super::state::ROOT;
use crate::base::net::Connection;
use crate::base::net::tls::Certificate;

static TOKEN: HeaderName = HeaderName::from_static("token");

/// A token, a client certificate, both or neither. Has no `Debug`, so that a token cannot get into a log.
#[derive(Clone, Default)]
pub(crate) struct Credentials {
    token: Option<HeaderValue>,
    certificate: Option<Arc<Certificate>>,
    /// In place of the others, once they have been verified.
    user: Option<Identity>,
    /// Whether `user` has logged in with a password, and not with a certificate.
    has_logged_in: bool,
}

impl Credentials {
    /// As in etcd, the certificate of a request that came through the JSON gateway identifies no user.
    pub(crate) fn of(headers: &HeaderMap, extensions: &Extensions) -> Credentials {
        let token = headers.get(&TOKEN).or_else(|| headers.get(http::header::AUTHORIZATION)).cloned();
        let certificate = extensions.get::<Connection>().and_then(|connection| connection.certificate.as_ref());
        Credentials {
            token,
            certificate: certificate.filter(|_| !headers.contains_key("grpcgateway-accept")).cloned(),
            user: None,
            has_logged_in: false,
        }
    }

    /// These credentials, once they have been verified as those of `user`.
    pub(crate) fn verified(&self, user: Identity) -> Credentials {
        let has_logged_in = self.has_logged_in || self.token.is_some();
        Credentials { user: Some(user), has_logged_in, ..Credentials::default() }
    }

    /// For what the store does on its own. While auth is on, root exists and may do everything.
    pub(crate) fn of_root() -> Credentials {
        Credentials::default().verified(Identity { name: Bytes::from_static(ROOT.as_bytes()), revision: u64::MAX })
    }

    pub(super) fn user(&self) -> Option<&Identity> {
        self.user.as_ref()
    }

    pub(super) fn has_logged_in(&self) -> bool {
        self.has_logged_in
    }

    pub(super) fn token(&self) -> Option<&[u8]> {
        let token = self.token.as_ref()?.as_bytes();
        Some(token.trim_prefix(b"Bearer "))
    }

    pub(super) fn common_name(&self) -> Option<Bytes> {
        self.certificate.as_ref().map(|certificate| Bytes::copy_from_slice(certificate.common_name.as_bytes()))
    }
}
