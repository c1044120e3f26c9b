//! Describes a failed TLS handshake for the log, starting with the phrases of etcd's log, which tests and alerts match.
//!
//! Source: etcd `client/pkg/transport/listener.go`; Go `crypto/tls` alerts.

use std::io;

use rustls::{AlertDescription, CertificateError};

pub(super) fn describe(error: &io::Error) -> String {
    match error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>()) {
        // rustls sends `certificate_unknown` for a name that is not allowed, where Go sends `bad_certificate`.
        Some(rustls::Error::AlertReceived(AlertDescription::BadCertificate | AlertDescription::CertificateUnknown)) => {
            "remote error: tls: bad certificate".to_owned()
        }
        Some(rustls::Error::AlertReceived(AlertDescription::CertificateExpired)) => {
            "remote error: tls: expired certificate: by the other side's clock, this member's certificate or its CA has \
             expired or is not valid yet"
                .to_owned()
        }
        Some(rustls::Error::AlertReceived(alert)) => format!("remote error: tls: {alert:?}"),
        Some(rustls::Error::InvalidCertificate(CertificateError::Expired)) => {
            "client certificate authentication failed: the other side's certificate or its CA has expired".to_owned()
        }
        // etcd uses the phrase for a dialled peer's certificate too.
        Some(rustls::Error::InvalidCertificate(_)) => format!("client certificate authentication failed: {error}"),
        _ => error.to_string(),
    }
}
