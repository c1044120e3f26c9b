//! Restrictions on the TLS algorithms and HTTP versions of the port that serves health and metrics.
//!
//! Guarantees: nothing outside a given list is offered. A list of which nothing is supported is reported.
//! Source: apiserver `pkg/server/options/serving.go`.

use fairlead_http::Stream;
use fairlead_http::server::{Connection, Handler, Server};
use rustls::crypto::CryptoProvider;
use rustls::{ProtocolVersion, SupportedCipherSuite};

/// What `--tls-cipher-suites`, `--tls-curve-preferences`, `--disable-http2-serving`, `--http2-max-streams-per-connection`
/// and `--client-ca-file` specify. The default restricts nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListenerLimits {
    /// Allowed cipher suites of TLS 1.2, by Go's names; empty for all.
    pub(crate) cipher_suites: Vec<String>,
    /// Allowed key exchange groups, by their IANA numbers; empty for all.
    pub(crate) curves: Vec<String>,
    pub(crate) http1_only: bool,
    /// Concurrent streams on an HTTP/2 connection; 0 for hyper's default.
    pub(crate) streams_max: u32,
    /// The CAs of client certificates. Without them only tokens authenticate.
    pub(crate) client_ca: Option<std::path::PathBuf>,
}

fn is_tls12(suite: &SupportedCipherSuite) -> bool {
    suite.version().version == ProtocolVersion::TLSv1_2
}

impl ListenerLimits {
    /// Sets `--client-ca-file`.
    #[must_use]
    pub fn with_client_ca(self, client_ca: Option<std::path::PathBuf>) -> ListenerLimits {
        ListenerLimits { client_ca, ..self }
    }

    fn allows_suite(&self, suite: &SupportedCipherSuite) -> bool {
        // Go also accepts the ChaCha20 suites without their hash.
        let name = suite.suite().as_str().unwrap_or_default();
        let short = name.strip_suffix("_SHA256").filter(|short| short.ends_with("POLY1305"));
        self.cipher_suites.is_empty() || self.cipher_suites.iter().any(|each| each == name || Some(&**each) == short)
    }

    fn allows_group(&self, group: rustls::NamedGroup) -> bool {
        self.curves.is_empty() || self.curves.contains(&u16::from(group).to_string())
    }

    /// Removes the algorithms that are not allowed.
    pub(crate) fn narrow(&self, mut provider: CryptoProvider) -> CryptoProvider {
        provider.cipher_suites.retain(|suite| !is_tls12(suite) || self.allows_suite(suite));
        if provider.kx_groups.iter().any(|group| self.allows_group(group.name())) {
            provider.kx_groups.retain(|group| self.allows_group(group.name()));
        }
        provider
    }

    /// The protocols to offer by ALPN.
    pub(crate) fn protocols(&self) -> Vec<Vec<u8>> {
        let offered: &[&[u8]] = if self.http1_only { &[b"http/1.1"] } else { &[b"h2", b"http/1.1"] };
        offered.iter().map(|protocol| protocol.to_vec()).collect()
    }

    /// Serves a connection within the HTTP restrictions.
    pub(crate) fn serve<'a>(&self, mut server: Server, stream: Stream, handler: Handler<'a>) -> Connection<'a> {
        if self.streams_max > 0 {
            server.limit_streams(self.streams_max);
        }
        if self.http1_only { server.serve_http1(stream, handler) } else { server.serve(stream, handler) }
    }

    /// Messages about lists of which nothing is supported.
    pub(crate) fn notices(&self) -> Vec<String> {
        let (provider, mut notices) = (fairlead_tls::provider(), Vec::new());
        if !provider.cipher_suites.iter().any(|suite| is_tls12(suite) && self.allows_suite(suite)) {
            notices
                .push("--tls-cipher-suites names no supported suite of TLS 1.2, so only TLS 1.3 is served".to_owned());
        }
        if !provider.kx_groups.iter().any(|group| self.allows_group(group.name())) {
            notices.push("--tls-curve-preferences has no effect: it names none of 23, 24 and 29".to_owned());
        }
        notices
    }
}
