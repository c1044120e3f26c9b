//! A key management service: a plugin beside the API server that turns keys with one that never leaves it.
//!
//! Speaks gRPC over a Unix socket. Connects when first used, and anew when the connection is lost. Promises: each call ends in
//! time. Does not: repeat a call, or judge an answer.
//! Source: Kubernetes KMS API, version 2; apiserver `pkg/storage/value/encrypt/envelope/kmsv2/grpc_service.go`.

use std::fmt;
use std::future::Future;
use std::time::Duration;

use fairlead_etcd_client::{Channel, ConnectOptions};
use fairlead_proto::kms::key_management_service_client::KeyManagementServiceClient;
use http::Uri;
use tokio::net::UnixStream;
use tokio::time::timeout;
use tonic::{Code, Response, Status};

pub use fairlead_proto::kms::{DecryptRequest, EncryptRequest, EncryptResponse, StatusRequest, StatusResponse};

/// An endpoint that is none.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadEndpoint {
    /// It is no URL.
    #[error("invalid endpoint for kms provider, error: {0}")]
    Malformed(String),
    /// Plugins are reached by Unix sockets only.
    #[error("unsupported scheme {0:?} for KMS provider, only unix is supported")]
    Scheme(String),
}

/// A call that came to nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("rpc error: code = {code} desc = {message}")]
pub struct Error {
    /// gRPC's word for it, as in `Unavailable`.
    pub code: String,
    /// What was said.
    pub message: String,
}

impl From<Status> for Error {
    fn from(status: Status) -> Error {
        Error { code: format!("{:?}", status.code()), message: status.message().to_owned() }
    }
}

/// The socket of an endpoint, as in `unix:///run/kms.sock`; a name behind `/@` is one without a file.
///
/// # Errors
/// [`BadEndpoint`].
pub fn socket(endpoint: &str) -> Result<String, BadEndpoint> {
    let Some((scheme, rest)) = endpoint.split_once("://") else {
        return Err(BadEndpoint::Malformed(format!("{endpoint:?} has no scheme")));
    };
    if scheme != "unix" {
        return Err(BadEndpoint::Scheme(scheme.to_owned()));
    }
    let Some(at) = rest.find('/') else {
        return Err(BadEndpoint::Malformed(format!("{endpoint:?} has no path")));
    };
    let path = &rest[at..];
    Ok(path.strip_prefix("/@").map_or_else(|| path.to_owned(), |name| format!("\0{name}")))
}

/// A plugin; cheap to clone.
#[derive(Clone)]
pub struct Plugin {
    stub: KeyManagementServiceClient<Channel>,
    call_time_max: Duration,
}

impl fmt::Debug for Plugin {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.debug_struct("Plugin").field("call_time_max", &self.call_time_max).finish_non_exhaustive()
    }
}

impl Plugin {
    /// The one at this endpoint; each call takes so long at most.
    ///
    /// # Errors
    /// [`BadEndpoint`].
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn at(endpoint: &str, call_time_max: Duration) -> Result<Plugin, BadEndpoint> {
        let (path, origin) = (socket(endpoint)?, Uri::from_static("http://localhost"));
        let connect = move || UnixStream::connect(path.clone());
        let channel = Channel::connector(origin, ConnectOptions::default(), connect);
        Ok(Plugin { stub: KeyManagementServiceClient::new(channel), call_time_max })
    }

    async fn call<T>(&self, call: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, Error> {
        let late = |_| Status::new(Code::DeadlineExceeded, "context deadline exceeded");
        let answer = timeout(self.call_time_max, call).await.map_err(late)?;
        Ok(answer?.into_inner())
    }

    /// How it is, and with which key it turns others.
    ///
    /// # Errors
    /// [`Error`].
    #[fairlead_task::compiled_once]
    pub async fn status(&self) -> Result<StatusResponse, Error> {
        self.call(self.stub.clone().status(StatusRequest {})).await
    }

    /// Turns a key, so that it can be kept.
    ///
    /// # Errors
    /// [`Error`].
    #[fairlead_task::compiled_once]
    pub async fn encrypt(&self, request: EncryptRequest) -> Result<EncryptResponse, Error> {
        self.call(self.stub.clone().encrypt(request)).await
    }

    /// Turns a key back.
    ///
    /// # Errors
    /// [`Error`].
    #[fairlead_task::compiled_once]
    pub async fn decrypt(&self, request: DecryptRequest) -> Result<bytes::Bytes, Error> {
        Ok(self.call(self.stub.clone().decrypt(request)).await?.plaintext)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plugins_are_where_a_unix_socket_is() {
        assert_eq!(socket("unix:///run/kms.sock").unwrap(), "/run/kms.sock");
        assert_eq!(socket("unix:///@kms").unwrap(), "\0kms");
        assert_eq!(
            socket("tcp://localhost:1").unwrap_err().to_string(),
            "unsupported scheme \"tcp\" for KMS provider, only unix is supported"
        );
        assert!(socket("/run/kms.sock").unwrap_err().to_string().starts_with("invalid endpoint for kms provider"));
    }
}
