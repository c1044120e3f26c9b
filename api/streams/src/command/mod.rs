//! The remote command protocols, for exec and attach.
//!
//! | protocol | adds | SPDY | WebSocket |
//! |---|---|---|---|
//! | `channel.k8s.io` | stdin, stdout, stderr, an error as text | served | served, also as `base64.channel.k8s.io` |
//! | `v2.channel.k8s.io` | closing stdin over SPDY | served | |
//! | `v3.channel.k8s.io` | terminal sizes | served | |
//! | `v4.channel.k8s.io` | the exit code in a `Status` | served and requested | served, also as `v4.base64.channel.k8s.io` |
//! | `v5.channel.k8s.io` | closing stdin over WebSocket | | served |

mod client;
mod messages;
mod server;

use std::time::Duration;

use futures::stream::BoxStream;
use tokio::io::{AsyncRead, AsyncWrite};

pub use client::{request_headers, run};
pub use server::{Server, needs_translation};

const V4: &str = "v4.channel.k8s.io";
/// How long the client has to open its streams, and the server to accept them.
const STREAM_CREATION_TIMEOUT: Duration = Duration::from_secs(30);

/// The streams that a request asks for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// Whether the client sends input.
    pub stdin: bool,
    /// Whether it receives output.
    pub stdout: bool,
    /// Whether it receives errors. A terminal has no separate stream for them.
    pub stderr: bool,
    /// Whether the process has a terminal.
    pub tty: bool,
}

/// The size of a terminal, in characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size {
    /// Columns.
    pub width: u16,
    /// Rows.
    pub height: u16,
}

/// The user's ends of a process's streams.
#[derive(Default)]
pub struct Streams {
    /// Input.
    pub stdin: Option<Box<dyn AsyncRead + Send + Unpin>>,
    /// Output.
    pub stdout: Option<Box<dyn AsyncWrite + Send + Unpin>>,
    /// Errors.
    pub stderr: Option<Box<dyn AsyncWrite + Send + Unpin>>,
    /// The sizes of the terminal; present exactly if there is one.
    pub resize: Option<BoxStream<'static, Size>>,
}

/// The exit code of the process, or why there is none.
pub type Outcome = Result<i32, String>;
