//! Entry points for the fuzz targets.

use futures::FutureExt as _;
use http::{HeaderMap, Request, header};
use tokio::io::AsyncReadExt as _;

use crate::nginx::{Passwords, Template, Variables};
use crate::path;
use crate::proxy::escape::Escaping;
use crate::proxy::headers::{self, Peer};

/// Reads the bytes as a connection whose bodies all have this length, `size` bytes at a time.
fn escaped(bytes: &[u8], length: Option<u64>, size: usize) -> Vec<u8> {
    let (mut stream, framing) = Escaping::new(Box::new(std::io::Cursor::new(bytes.to_vec())));
    let (mut all, mut buffer) = (Vec::new(), vec![0; size]);
    while let Some(Ok(count @ 1..)) = stream.read(&mut buffer).now_or_never() {
        all.extend(&buffer[..count]);
        framing.announce(&HeaderMap::new(), length);
    }
    all
}

/// The same for HTTP/2. `None` if the connection is ended.
pub(crate) fn escaped_http2(bytes: &[u8], size: usize) -> Option<Vec<u8>> {
    let mut stream = Escaping::http2(Box::new(std::io::Cursor::new(bytes.to_vec())));
    let (mut all, mut buffer) = (Vec::new(), vec![0; size]);
    while let count @ 1.. = stream.read(&mut buffer).now_or_never()?.ok()? {
        all.extend(&buffer[..count]);
    }
    Some(all)
}

/// Treats the lines as a request's URI and its `name:value` headers. What is forwarded has only our proxy headers.
/// The bytes are also read as an htpasswd file, as a template and as a whole connection.
pub fn request(bytes: &[u8]) {
    for length in [None, Some(0), Some(3)] {
        let whole = escaped(bytes, length, 4096);
        assert!(
            whole.len() >= bytes.len() && whole == escaped(bytes, length, 1) && whole == escaped(&whole, length, 7)
        );
    }
    assert_eq!(escaped_http2(bytes, 1), escaped_http2(bytes, 4096));
    drop(Passwords::parse(bytes));
    drop(Template::parse(&String::from_utf8_lossy(bytes)).map(|it| it.rewrite(&Variables::default())));
    let mut lines = bytes.split(|byte| *byte == b'\n').take(100);
    let mut builder = Request::builder().uri(lines.next().unwrap_or_default());
    for line in lines {
        let mut halves = line.splitn(2, |byte| *byte == b':');
        builder = builder.header(halves.next().unwrap_or_default(), halves.next().unwrap_or_default());
    }
    let Ok((mut head, ())) = builder.body(()).map(Request::into_parts) else { return };
    let Some(authority) = headers::check(&head).ok().filter(|authority| headers::host(authority).is_some()) else {
        return;
    };
    let normal = path::normalize(head.uri.path());
    assert_eq!(path::normalize(&normal), normal);
    assert_eq!(path::decode(&fairlead_api::text::percent_encode(path::decode(&normal), b"/")), path::decode(&normal));
    let prefix = &normal[..normal.rfind('/').unwrap_or(0)];
    assert_eq!(path::normalize(&path::with_prefix(head.uri.path(), prefix)), normal);
    assert!(path::other_readings(&normal, prefix).iter().all(|reading| reading.starts_with(prefix)));
    assert!(head.uri.path().starts_with(path::common_start(head.uri.path()).trim_end_matches('/')));
    assert!(!path::regex_start(&String::from_utf8_lossy(bytes)).contains('.'));
    let peer = Peer::new([192, 0, 2, 1].into(), 80, false);
    drop(peer.behind(&head.headers, &[peer.address.into()]));
    headers::rewrite(&mut head, &authority, &peer);
    assert!(head.headers.get_all("x-forwarded-for").iter().eq([&peer.ip]));
    assert!(head.headers.get_all(header::HOST).iter().eq([&authority]));
    assert!(head.headers.keys().all(|name| !headers::is_hop_by_hop(name) || name == header::TE));
    assert!(head.uri.authority().is_none() && !head.uri.path().split('/').any(|segment| segment == ".."));
}
