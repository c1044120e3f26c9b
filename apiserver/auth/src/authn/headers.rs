//! Headers that say who asks. The filter around authentication takes them away once they are believed.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use fairlead_api::text::percent_decode;
use http::header::{AUTHORIZATION, SEC_WEBSOCKET_PROTOCOL};
use http::{HeaderMap, HeaderValue};

use super::Refused;

/// The WebSocket subprotocol that carries a token, from browsers, which can set no headers.
const TOKEN_PROTOCOL: &str = "base64url.bearer.authorization.k8s.io.";

/// The text of a header's value; what is no UTF-8 is replaced.
pub(super) fn text(value: &HeaderValue) -> String {
    String::from_utf8_lossy(value.as_bytes()).into_owned()
}

/// The first value that is not empty.
pub(super) fn first(headers: &HeaderMap, names: &[String]) -> Option<String> {
    let values = names.iter().filter_map(|name| headers.get(name.as_str()));
    values.map(text).find(|value| !value.is_empty())
}

/// All values that are not empty.
pub(super) fn all(headers: &HeaderMap, names: &[String]) -> Vec<String> {
    let values = names.iter().flat_map(|name| headers.get_all(name.as_str()));
    values.map(text).filter(|value| !value.is_empty()).collect()
}

/// Values by what follows a prefix of their header's name, which must be in lower case.
pub(super) fn extra(headers: &HeaderMap, prefix: &str) -> BTreeMap<String, Vec<String>> {
    let mut extra = BTreeMap::<_, Vec<_>>::new();
    for (name, value) in headers {
        if let Some(key) = name.as_str().strip_prefix(prefix) {
            extra.entry(unescaped(key)).or_default().push(text(value));
        }
    }
    extra
}

/// With `%2f` and the like decoded; as it is if something about it is wrong.
fn unescaped(key: &str) -> String {
    percent_decode(key).and_then(|bytes| String::from_utf8(bytes).ok()).unwrap_or_else(|| key.to_owned())
}

/// The bearer token of a request, if it has one.
///
/// # Errors
/// [`Refused`] for a WebSocket whose protocols cannot carry one properly.
pub(super) fn token(headers: &HeaderMap) -> Result<Option<String>, Refused> {
    let authorization = headers.get(AUTHORIZATION).map(text).unwrap_or_default();
    let mut words = authorization.trim().splitn(3, ' ');
    let (scheme, token) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
    if scheme.eq_ignore_ascii_case("bearer") && !token.is_empty() {
        return Ok(Some(token.to_owned()));
    }
    let (tokens, others): (Vec<_>, Vec<_>) =
        protocols(headers).into_iter().partition(|protocol| protocol.starts_with(TOKEN_PROTOCOL));
    let refused = |reason| Err(Refused::because(reason));
    match tokens.as_slice() {
        [] => Ok(None),
        // The client must be told of a protocol that it asked for, and that cannot be its token.
        [_] if others.is_empty() => refused("missing additional subprotocol"),
        [token] => match URL_SAFE_NO_PAD.decode(&token[TOKEN_PROTOCOL.len()..]).map(String::from_utf8) {
            Err(_) => refused("invalid base64.bearer.authorization token encoding"),
            Ok(Err(_)) => refused("invalid base64.bearer.authorization token"),
            Ok(Ok(token)) => Ok(Some(token).filter(|token| !token.is_empty())),
        },
        _ => refused("multiple base64.bearer.authorization tokens specified"),
    }
}

fn protocols(headers: &HeaderMap) -> Vec<String> {
    let values: Vec<_> = headers.get_all(SEC_WEBSOCKET_PROTOCOL).iter().map(text).collect();
    values.iter().flat_map(|value| value.split(',')).map(|protocol| protocol.trim().to_owned()).collect()
}

#[cfg(test)]
pub(super) mod testing {
    use super::*;

    /// Headers out of `name: value` lines.
    pub(crate) fn headers(lines: &[&str]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for line in lines {
            let (name, value) = line.split_once(": ").unwrap();
            headers.append(
                http::HeaderName::from_bytes(name.as_bytes()).unwrap(),
                HeaderValue::from_bytes(value.as_bytes()).unwrap(),
            );
        }
        headers
    }
}

#[cfg(test)]
mod tests {
    use super::testing::headers;
    use super::*;

    const PROTOCOL: &str = "Sec-WebSocket-Protocol: base64url.bearer.authorization.k8s.io.";

    #[test]
    fn tokens_come_in_the_header_or_as_a_subprotocol() {
        for (lines, expected) in [
            (vec!["Authorization: Bearer abc"], Ok(Some("abc"))),
            (vec!["Authorization: bearer abc d"], Ok(Some("abc"))),
            (vec!["Authorization: Basic abc"], Ok(None)),
            (vec!["Authorization: Bearer  abc"], Ok(None)),
            (vec![], Ok(None)),
            (vec![&format!("{PROTOCOL}YWJj, v4.channel.k8s.io")], Ok(Some("abc"))),
            (vec![&format!("{PROTOCOL}YWJj")], Err("missing additional subprotocol")),
            (
                vec![&format!("{PROTOCOL}YWJj,x"), &format!("{PROTOCOL}YWJj")],
                Err("multiple base64.bearer.authorization tokens specified"),
            ),
            (vec![&format!("{PROTOCOL}*, x")], Err("invalid base64.bearer.authorization token encoding")),
            (vec![&format!("{PROTOCOL}_w, x")], Err("invalid base64.bearer.authorization token")),
        ] {
            let found = token(&headers(&lines)).map_err(|refused| refused.reason);
            assert_eq!(found, expected.map(|token| token.map(str::to_owned)).map_err(str::to_owned), "{lines:?}");
        }
    }

    #[test]
    fn keys_of_extra_are_decoded_if_they_can_be() {
        let headers = headers(&["X-E-a%2Fb: 1", "x-e-A%2fB: 2", "X-E-%zz: 3", "X-Other: 4"]);
        let extra = extra(&headers, "x-e-");
        assert_eq!(extra["a/b"], ["1", "2"]);
        assert_eq!((&extra["%zz"], extra.len()), (&vec!["3".to_owned()], 2));
    }
}
