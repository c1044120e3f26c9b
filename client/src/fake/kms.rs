//! A key management service for tests. It speaks the real protocol on a real socket, can change its key and fail on command, and
//! protects nothing.

use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use fairlead_http::server::Listener;
use fairlead_proto::kms::key_management_service_server::{KeyManagementService, KeyManagementServiceServer};
use fairlead_proto::kms::{
    DecryptRequest, DecryptResponse, EncryptRequest, EncryptResponse, StatusRequest, StatusResponse,
};
use fairlead_sync::Mutex;
use futures::future::{BoxFuture, FutureExt as _};
use tokio::net::UnixListener;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

/// Comes back with each key that is to be turned back.
const ANNOTATION: (&str, &[u8]) = ("version.fake.example.com", b"1");

#[derive(Debug)]
struct State {
    key: String,
    health: String,
    /// Keys that were turned back, whether that went well or not.
    decrypted: usize,
    is_broken: bool,
}

/// The plugin; cheap to clone.
#[derive(Clone, Debug)]
pub struct Plugin(Arc<Mutex<State>>);

impl Plugin {
    /// One that turns keys with this one.
    pub fn new(key: &str) -> Plugin {
        let (key, health) = (key.to_owned(), "ok".to_owned());
        Plugin(Arc::new(Mutex::new(State { key, health, decrypted: 0, is_broken: false })))
    }

    /// From now on keys are turned with another one; those of before are still known.
    pub fn rotate(&self, key: &str) {
        self.0.lock().key = key.to_owned();
    }

    /// What it says of itself; all is well with `ok`.
    pub fn set_health(&self, health: &str) {
        self.0.lock().health = health.to_owned();
    }

    /// Whether every call fails.
    pub fn set_broken(&self, is_broken: bool) {
        self.0.lock().is_broken = is_broken;
    }

    /// How often a key was to be turned back.
    pub fn decrypted(&self) -> usize {
        self.0.lock().decrypted
    }

    /// Makes the socket, where whoever connects waits from now on; awaited, it serves there until `end`.
    ///
    /// # Errors
    /// When the socket cannot be made.
    pub fn serve(
        &self,
        socket: &Path,
        end: CancellationToken,
    ) -> std::io::Result<BoxFuture<'static, std::io::Result<()>>> {
        let listener = Listener::Unix(UnixListener::bind(socket)?);
        let service = KeyManagementServiceServer::new(self.clone());
        Ok(listener.serve(service, &end).map(Ok).boxed())
    }

    fn works(&self) -> Result<(), Status> {
        if self.0.lock().is_broken { Err(Status::internal("it is broken")) } else { Ok(()) }
    }
}

/// Turned twice, a text is itself.
fn turn(text: &[u8], key: &str) -> Bytes {
    let mask = key.bytes().fold(0x5a, |mask: u8, byte| mask.rotate_left(3) ^ byte);
    text.iter().rev().map(|byte| byte ^ mask).collect()
}

#[async_trait]
impl KeyManagementService for Plugin {
    async fn status(&self, _: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        self.works()?;
        let state = self.0.lock();
        let (version, healthz, key_id) = ("v2".to_owned(), state.health.clone(), state.key.clone());
        Ok(Response::new(StatusResponse { version, healthz, key_id }))
    }

    async fn encrypt(&self, request: Request<EncryptRequest>) -> Result<Response<EncryptResponse>, Status> {
        self.works()?;
        let key_id = self.0.lock().key.clone();
        let ciphertext = turn(&request.get_ref().plaintext, &key_id);
        let annotations = [(ANNOTATION.0.to_owned(), Bytes::from_static(ANNOTATION.1))].into();
        Ok(Response::new(EncryptResponse { ciphertext, key_id, annotations }))
    }

    async fn decrypt(&self, request: Request<DecryptRequest>) -> Result<Response<DecryptResponse>, Status> {
        self.0.lock().decrypted += 1;
        self.works()?;
        let request = request.get_ref();
        if request.annotations.get(ANNOTATION.0).map(|value| &**value) != Some(ANNOTATION.1) {
            return Err(Status::invalid_argument("this was not turned here"));
        }
        Ok(Response::new(DecryptResponse { plaintext: turn(&request.ciphertext, &request.key_id) }))
    }
}
