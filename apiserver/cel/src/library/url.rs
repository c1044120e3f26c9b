//! URLs, as Go's `net/url` reads them.
//!
//! Source: Go `net/url/url.go` (`ParseRequestURI`), apiserver `pkg/cel/library/urls.go`.

use std::collections::BTreeMap;
use std::fmt;
use std::net::Ipv6Addr;
use std::sync::Arc;

use fairlead_api::text::{percent_encode, quote};

use super::Native;
use super::special::Special;
use super::strings::text;
use crate::value::{Error, Key, Map, Outcome, Text, Value};

pub(super) const TABLE: &str = "
    traverse url (string) -> URL
    url isURL (string) -> bool
    accessor getScheme URL.() -> string
    accessor getHost URL.() -> string
    accessor getHostname URL.() -> string
    accessor getPort URL.() -> string
    accessor getEscapedPath URL.() -> string
    accessor getQuery URL.() -> map(string, list(string))
";

pub(super) fn native(name: &str) -> Option<Native> {
    Some(match name {
        "url" => |args| {
            let text = text(args, 0)?;
            let url = Url::request(text).and_then(|_| Url::reference(text));
            let url = url.map_err(|why| Error::new(format!("URL parse error during conversion from string: {why}")))?;
            Ok(Value::Special(Special::Url(Arc::new(url))))
        },
        "isURL" => |args| Ok(Value::Bool(Url::request(text(args, 0)?).is_ok())),
        "getScheme" => |args| part(args, |url| url.scheme.clone()),
        "getHost" => |args| part(args, |url| url.host.clone()),
        "getHostname" => |args| part(args, |url| url.host_and_port().0.to_owned()),
        "getPort" => |args| part(args, |url| url.host_and_port().1.to_owned()),
        "getEscapedPath" => |args| part(args, |url| url.path.clone()),
        "getQuery" => |args| query(args),
        _ => return None,
    })
}

/// A URL, or an absolute path.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Url {
    scheme: String,
    /// What follows the scheme in a URL without a path, such as `mailto:a`.
    opaque: String,
    user: Option<String>,
    host: String,
    /// Escaped.
    path: String,
    query: String,
    fragment: String,
}

impl Url {
    /// Parses the target of an HTTP request, in which `#` is an ordinary character. This decides what is a URL.
    pub(crate) fn request(text: &str) -> Result<Url, String> {
        Url::parse(text, true).map_err(|why| failure(text, &why))
    }

    /// Parses a URL that may have a fragment. This decides what its parts are.
    fn reference(text: &str) -> Result<Url, String> {
        let (rest, fragment) = text.split_once('#').unwrap_or((text, ""));
        let url = Url::parse(rest, false).map_err(|why| failure(rest, &why))?;
        unescape(fragment, Part::Other).map_err(|why| failure(text, &why))?;
        Ok(Url { fragment: fragment.to_owned(), ..url })
    }

    fn parse(text: &str, is_request: bool) -> Result<Url, String> {
        match text {
            "" => return Err("empty url".to_owned()),
            "*" => return Ok(Url { path: text.to_owned(), ..Url::default() }),
            _ if text.contains(|each: char| each.is_ascii_control()) => {
                return Err("net/url: invalid control character in URL".to_owned());
            }
            _ => {}
        }
        let (scheme, rest) = scheme(text).ok_or("missing protocol scheme")?;
        let (mut rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let mut url = Url { scheme: scheme.to_lowercase(), query: query.to_owned(), ..Url::default() };
        if !rest.starts_with('/') {
            url.opaque = rest.to_owned();
            return if scheme.is_empty() { Err("invalid URI for request".to_owned()) } else { Ok(url) };
        }
        let may_have_host = !scheme.is_empty() || !is_request && !rest.starts_with("///");
        if let Some(behind) = rest.strip_prefix("//").filter(|_| may_have_host) {
            let authority;
            (authority, rest) = behind.split_at(behind.find('/').unwrap_or(behind.len()));
            let (user, name) = authority.rsplit_once('@').map_or((None, authority), |(user, name)| (Some(user), name));
            url.host = host(name)?;
            url.user = user.map(user_info).transpose()?;
        }
        url.path = escaped_path(rest)?;
        Ok(url)
    }

    fn host_and_port(&self) -> (&str, &str) {
        let colon = self.host.rfind(':').filter(|at| is_port(&self.host[*at..]));
        let (host, port) = colon.map_or((&*self.host, ""), |at| (&self.host[..at], &self.host[at + 1..]));
        (host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host), port)
    }
}

impl fmt::Display for Url {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.scheme.is_empty() {
            write!(to, "{}:", self.scheme)?;
        }
        to.write_str(&self.opaque)?;
        match &self.user {
            Some(user) => write!(to, "//{user}@{}", self.host)?,
            None if !self.host.is_empty() => write!(to, "//{}", self.host)?,
            None => {}
        }
        to.write_str(&self.path)?;
        for (mark, part) in [("?", &self.query), ("#", &self.fragment)] {
            if !part.is_empty() {
                write!(to, "{mark}{part}")?;
            }
        }
        Ok(())
    }
}

/// What stands before the first colon, if that can be a scheme.
fn scheme(text: &str) -> Option<(&str, &str)> {
    let is_letter = |letter: char| letter.is_ascii_alphanumeric() || "+-.".contains(letter);
    match text.find(|letter: char| !is_letter(letter)) {
        Some(0) if text.starts_with(':') => None,
        Some(at) if text[at..].starts_with(':') && text.starts_with(|letter: char| letter.is_ascii_alphabetic()) => {
            Some((&text[..at], &text[at + 1..]))
        }
        _ => Some(("", text)),
    }
}

fn failure(text: &str, why: &str) -> String {
    format!("parse {}: {why}", quote(text))
}

fn is_among(byte: u8, punctuation: &str) -> bool {
    byte.is_ascii_alphanumeric() || punctuation.as_bytes().contains(&byte)
}

fn is_host_byte(byte: u8) -> bool {
    is_among(byte, "-_.~!$&'()*+,;=:[]<>\"")
}

/// Whether `text` is empty, or a colon and digits.
fn is_port(text: &str) -> bool {
    text.is_empty() || text.strip_prefix(':').is_some_and(|port| port.bytes().all(|byte| byte.is_ascii_digit()))
}

fn user_info(text: &str) -> Result<String, String> {
    if !text.bytes().all(|byte| is_among(byte, "-._:~!$&'()*+,;=%@")) {
        return Err("net/url: invalid userinfo".to_owned());
    }
    Ok(String::from_utf8_lossy(&unescape(text, Part::Other)?).into_owned())
}

/// Validates and unescapes a host with its optional port.
fn host(text: &str) -> Result<String, String> {
    let unescaped = |text, part| unescape(text, part).map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    let check_port =
        |port| if is_port(port) { Ok(()) } else { Err(format!("invalid port {} after host", quote(port))) };
    let Some((_, literal)) = text.rsplit_once('[') else {
        check_port(text.rfind(':').map_or("", |at| &text[at..]))?;
        return unescaped(text, Part::Host);
    };
    let (literal, port) = literal.rsplit_once(']').ok_or("missing ']' in host")?;
    check_port(port)?;
    let (address, zone) = literal.split_at(literal.find("%25").unwrap_or(literal.len()));
    let (address, zone) = (unescaped(address, Part::Host)?, unescaped(zone, Part::Zone)?);
    if address.parse::<Ipv6Addr>().is_err() || zone == "%" {
        return Err("invalid IP-literal".to_owned());
    }
    Ok(format!("[{address}{zone}]{port}"))
}

/// The parts of a URL that differ in what may be escaped.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    Host,
    /// The zone of an IPv6 address.
    Zone,
    Query,
    Other,
}

/// The bytes that a text with escapes stands for.
fn unescape(text: &str, part: Part) -> Result<Vec<u8>, String> {
    let (mut rest, mut out) = (text.as_bytes(), Vec::new());
    while let Some((&byte, behind)) = rest.split_first() {
        if byte == b'%' {
            let escape = &rest[..rest.len().min(3)];
            let digit = |at: usize| u8::try_from(char::from(*escape.get(at)?).to_digit(16)?).ok();
            let value = digit(1).zip(digit(2)).map(|(high, low)| high * 16 + low).filter(|value| match part {
                Part::Host => *value == b'%' || !value.is_ascii(),
                Part::Zone => matches!(*value, b'%' | b' ') || is_host_byte(*value),
                Part::Query | Part::Other => true,
            });
            out.push(value.ok_or_else(|| format!("invalid URL escape {}", quote(&String::from_utf8_lossy(escape))))?);
            rest = &rest[3..];
            continue;
        }
        if matches!(part, Part::Host | Part::Zone) && byte.is_ascii() && !is_host_byte(byte) {
            return Err(format!("invalid character {} in host name", quote(&char::from(byte).to_string())));
        }
        out.push(if byte == b'+' && part == Part::Query { b' ' } else { byte });
        rest = behind;
    }
    Ok(out)
}

/// The path as it is written if that is a valid encoding, and otherwise encoded anew.
fn escaped_path(path: &str) -> Result<String, String> {
    let bytes = unescape(path, Part::Other)?;
    if path.bytes().all(|byte| is_among(byte, "-_.~!$&'()*+,;=:@/%[]")) {
        return Ok(path.to_owned());
    }
    Ok(percent_encode(bytes, b"$&+,/:;=@"))
}

fn url<'v>(args: &'v [Value<'_>]) -> Result<&'v Url, Error> {
    match &args[0] {
        Value::Special(Special::Url(url)) => Ok(url),
        _ => Err(Error::overload()),
    }
}

fn part<'a>(args: &[Value<'a>], part: fn(&Url) -> String) -> Outcome<'a> {
    Ok(Value::text(part(url(args)?)))
}

fn query<'a>(args: &[Value<'a>]) -> Outcome<'a> {
    let mut all: BTreeMap<String, Vec<Value<'a>>> = BTreeMap::new();
    for pair in url(args)?.query.split('&').filter(|pair| !pair.is_empty() && !pair.contains(';')) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        if let (Ok(name), Ok(value)) = (unescape(name, Part::Query), unescape(value, Part::Query)) {
            let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
            all.entry(text(name)).or_default().push(Value::text(text(value)));
        }
    }
    let entry = |(name, values): (String, _)| (Key::String(Text::Shared(name.into())), Value::list(values));
    Ok(Value::Map(Map::made(all.into_iter().map(entry).collect())))
}
