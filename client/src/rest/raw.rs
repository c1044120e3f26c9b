//! Requests whose responses are not objects: logs, Tables and discovery documents.

use bytes::Bytes;
use fairlead_http::Stream;
use http::{HeaderMap, Method, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;

use super::client::{Call, unanswered};
use super::lanes::Place;
use super::{Client, Error};

impl Client {
    /// Sends a GET and returns the whole body. `path` and `query` are already encoded; see [`super::Resource::path`].
    ///
    /// # Errors
    /// As for any other read.
    #[fairlead_task::compiled_once]
    pub async fn get_raw(&self, path: String, query: String, accept: &'static str) -> Result<Bytes, Error> {
        self.call(&Call { method: Method::GET, path, query, accept, body: None, repeat: true }).await
    }

    /// Sends a write with a body of the given media type, and returns the response's JSON.
    ///
    /// # Errors
    /// As for any other write.
    #[fairlead_task::compiled_once]
    pub async fn write_raw(
        &self,
        method: Method,
        path: String,
        query: String,
        body: (&'static str, Bytes),
    ) -> Result<Bytes, Error> {
        self.call(&Call { method, path, query, accept: "application/json", body: Some(body), repeat: false }).await
    }

    /// Sends a GET once, and returns its body as it arrives. Only the response's head has a time limit.
    ///
    /// # Errors
    /// If the server cannot be reached, or rejects the request.
    #[fairlead_task::compiled_once]
    pub async fn stream_raw(&self, path: String, query: String, accept: &'static str) -> Result<Chunks, Error> {
        let call = Call { method: Method::GET, path, query, accept, body: None, repeat: false };
        let (response, place) = self.open(&call).await?;
        let body = response.into_body();
        Ok(Chunks { call, body, _place: place })
    }

    /// Sends a POST that switches protocols, such as `exec`, on a connection of its own. The caller sets the time limit.
    ///
    /// # Errors
    /// If the server cannot be reached, or does not switch.
    #[fairlead_task::compiled_once]
    pub async fn upgrade(&self, path: String, query: String, headers: HeaderMap) -> Result<Stream, Error> {
        let call = Call { method: Method::POST, path, query, accept: "*/*", body: None, repeat: false };
        let response = self.send_http1(&call, headers).await?;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            return Err(unanswered(&call, "the server did not switch protocols"));
        }
        let upgraded = hyper::upgrade::on(response).await.map_err(|error| unanswered(&call, error))?;
        let stream: Stream = Box::new(TokioIo::new(upgraded));
        Ok(stream)
    }
}

/// The body of a streamed response.
#[derive(Debug)]
pub struct Chunks {
    call: Call,
    body: Incoming,
    _place: Place,
}

impl Chunks {
    /// The next bytes; `None` at the end. Nothing is lost when the future is dropped.
    ///
    /// # Errors
    /// If the connection breaks.
    #[fairlead_task::compiled_once]
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        let frame = self.body.frame().await.transpose().map_err(|error| unanswered(&self.call, error))?;
        Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
    }
}
