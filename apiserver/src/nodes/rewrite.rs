//! Keeps a browser inside a `proxy` subresource, by prefixing the backend's own URLs in redirects and HTML pages.

use std::sync::LazyLock;

use axum::body::Body;
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http::Response;
use http::header::{CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE};
use regex::bytes::{Captures, Regex};

/// Larger pages are passed on unchanged.
const PAGE_MAX: usize = 4 * 1024 * 1024;

static TAG: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"(?-u)<[a-zA-Z][^<>]*>").expect("a valid expression"));
static LINK: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r#"(?i-u)(\s(?:href|src|action|formaction|poster|cite|data|background)\s*=\s*["']?)([^"'\s>]+)"#)
        .expect("a valid expression")
});

/// The path through the proxy, if `url` is an absolute path or a URL of `backend`.
pub(super) fn url(url: &str, backend: &str, prefix: &str) -> Option<String> {
    let path = match ["http://", "https://", "//"].iter().find_map(|start| url.strip_prefix(start)) {
        Some(rest) => rest.strip_prefix(backend)?,
        None => url,
    };
    (path.starts_with('/') && !path.starts_with(prefix)).then(|| format!("{prefix}{path}"))
}

pub(super) fn html(page: &[u8], backend: &str, prefix: &str) -> Vec<u8> {
    let link = |found: &Captures<'_>| {
        let rewritten = std::str::from_utf8(&found[2]).ok().and_then(|link| url(link, backend, prefix));
        [&found[1], rewritten.as_ref().map_or(&found[2], String::as_bytes)].concat()
    };
    TAG.replace_all(page, |tag: &Captures<'_>| LINK.replace_all(&tag[0], &link).into_owned()).into_owned()
}

/// Rewrites a response if it is a whole uncompressed HTML page.
pub(super) async fn page(response: Response<Body>, backend: &str, prefix: &str) -> Response<Body> {
    let is_html = response.headers().get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"text/html"));
    if !is_html || response.headers().contains_key(CONTENT_ENCODING) || response.status().as_u16() == 206 {
        return response;
    }
    let (mut head, body) = response.into_parts();
    let (mut pieces, mut page) = (body.into_data_stream(), Vec::new());
    while let Some(piece) = pieces.next().await {
        match piece {
            Ok(piece) if page.len() + piece.len() <= PAGE_MAX => page.extend_from_slice(&piece),
            piece => {
                let unchanged = stream::iter([Ok(Bytes::from(page)), piece]).chain(pieces);
                return Response::from_parts(head, Body::from_stream(unchanged));
            }
        }
    }
    head.headers.remove(CONTENT_LENGTH);
    Response::from_parts(head, Body::from(html(&page, backend, prefix)))
}
