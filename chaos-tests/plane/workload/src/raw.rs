//! GET requests over HTTP/1.1 on connections of their own, for what the client library does not do.

use std::io;
use std::sync::Arc;

use fairlead_client::rest::{Config, Login};
use fairlead_tls::client::{Identity, Trust, client_config};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpSocket;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;

pub(crate) trait Connection: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> Connection for T {}

/// Sends a request, with a client certificate or a static token, and returns the connection with the response unread.
pub(crate) async fn send(config: &Config, path: &str, receive_buffer: Option<u32>) -> io::Result<Box<dyn Connection>> {
    let server: http::Uri = config.server.parse().map_err(io::Error::other)?;
    let (host, is_secure) = (server.host().unwrap_or_default(), server.scheme_str() == Some("https"));
    let (bare_host, port) =
        (host.trim_matches(['[', ']']), server.port_u16().unwrap_or(if is_secure { 443 } else { 80 }));
    let address = tokio::net::lookup_host((bare_host, port)).await?.next().ok_or(io::ErrorKind::NotFound)?;
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    if let Some(bytes) = receive_buffer {
        socket.set_recv_buffer_size(bytes)?;
    }
    let stream = socket.connect(address).await?;
    let mut connection: Box<dyn Connection> = match is_secure {
        true => {
            let name = ServerName::try_from(config.server_name.as_deref().unwrap_or(bare_host).to_owned());
            Box::new(connector(config).await?.connect(name.map_err(io::Error::other)?, stream).await?)
        }
        false => Box::new(stream),
    };
    let path: http::uri::PathAndQuery = path.parse().map_err(io::Error::other)?;
    let mut request =
        format!("GET {path} HTTP/1.1\r\nHost: {host}:{port}\r\nAccept: application/json\r\nConnection: close\r\n");
    if let Login::Token(token) = &config.login {
        http::HeaderValue::from_str(token).map_err(io::Error::other)?;
        request += &format!("Authorization: Bearer {token}\r\n");
    }
    connection.write_all(format!("{request}\r\n").as_bytes()).await?;
    connection.flush().await?;
    Ok(connection)
}

async fn connector(config: &Config) -> io::Result<TlsConnector> {
    let identity = match &config.identity {
        Some((certificate, key)) => Some(Identity { certificate: certificate.read().await?, key: key.read().await? }),
        None => None,
    };
    let authorities = match &config.ca {
        Some(source) => source.read().await?,
        None => Vec::new(),
    };
    let trust = if config.unverified { Trust::Everybody } else { Trust::Authorities(&authorities) };
    let settings = client_config(trust, identity.as_ref(), &[b"http/1.1"]).map_err(io::Error::other)?;
    Ok(TlsConnector::from(Arc::new(settings)))
}
