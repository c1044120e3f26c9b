//! The YAML file: keys are flag names, lists may be lists, durations may be integer nanoseconds, TLS has two blocks.
//!
//! An unknown key is ignored, as in etcd, but with a warning: a misspelt security setting must not be silent.
//! Source: etcd `server/embed/config.go` `configYAML`, `securityConfig`.

use std::path::Path;

use fairlead_gocompat::nearest;
use fairlead_store::base::config::Invalid;
use fairlead_yaml::Value;

use super::notice::Notice;
use super::settings::{Origin, Settings};
use super::table::{Flag, Kind};
use super::{lookalike, table, value};

const CLIENT_BLOCK: &str = "client-transport-security";
const PEER_BLOCK: &str = "peer-transport-security";
/// Keys of the TLS blocks with the flags they stand for, client then peer; an empty flag: not in that block.
const BLOCK_KEYS: [(&str, &str, &str); 11] = [
    ("cert-file", "cert-file", "peer-cert-file"),
    ("key-file", "key-file", "peer-key-file"),
    ("client-cert-file", "client-cert-file", "peer-client-cert-file"),
    ("client-key-file", "client-key-file", "peer-client-key-file"),
    ("client-cert-auth", "client-cert-auth", "peer-client-cert-auth"),
    ("trusted-ca-file", "trusted-ca-file", "peer-trusted-ca-file"),
    ("auto-tls", "auto-tls", "peer-auto-tls"),
    ("allowed-cn", "client-cert-allowed-cn", "peer-cert-allowed-cn"),
    ("allowed-hostname", "client-cert-allowed-hostname", "peer-cert-allowed-hostname"),
    ("crl-file", "client-crl-file", "peer-crl-file"),
    ("skip-client-san-verification", "", "peer-skip-client-san-verification"),
];
/// Keys of the other blocks with the flags they stand for.
const OTHER_NESTED_KEYS: [(&str, &str); 15] = [
    ("socket-options.reuse-address", "socket-reuse-address"),
    ("socket-options.reuse-port", "socket-reuse-port"),
    ("discovery-config.token", "discovery-token"),
    ("discovery-config.client.endpoints", "discovery-endpoints"),
    ("discovery-config.client.request-timeout", "discovery-request-timeout"),
    ("discovery-config.client.dial-timeout", "discovery-dial-timeout"),
    ("discovery-config.client.keepalive-time", "discovery-keepalive-time"),
    ("discovery-config.client.keepalive-timeout", "discovery-keepalive-timeout"),
    ("discovery-config.client.secure.cert", "discovery-cert"),
    ("discovery-config.client.secure.key", "discovery-key"),
    ("discovery-config.client.secure.cacert", "discovery-cacert"),
    ("discovery-config.client.secure.insecure-transport", "discovery-insecure-transport"),
    ("discovery-config.client.secure.insecure-skip-tls-verify", "discovery-insecure-skip-tls-verify"),
    ("discovery-config.client.auth.username", "discovery-user"),
    ("discovery-config.client.auth.password", "discovery-password"),
];

/// Reads the file at `path` into `settings`.
///
/// # Errors
/// When it cannot be read, is no YAML mapping, or has a malformed value.
pub(super) fn parse(
    path: &Path,
    read_file: impl Fn(&Path) -> std::io::Result<Vec<u8>>,
    settings: &mut Settings,
) -> Result<(), Invalid> {
    let place = path.display();
    let text = read_file(path).map_err(|error| {
        Invalid::new(
            format!("cannot read the config file {place}"),
            error.to_string(),
            "the path of a readable file in --config-file or ETCD_CONFIG_FILE",
        )
    })?;
    let with_hint = |why: &str| format!("{why}{}", lookalike::hint(&text).unwrap_or_default());
    let document = fairlead_yaml::parse_strings(&text).map_err(|error| {
        Invalid::new(
            format!("the config file {place} is not YAML"),
            with_hint(&error.to_string()),
            "lines of the form name: value",
        )
    })?;
    match document {
        Value::Null => Ok(()),
        Value::Map(mapping) => parse_mapping("", &mapping, settings).map_err(|e| e.at(place.to_string())),
        _ => Err(Invalid::new(
            format!("the config file {place} is not a YAML mapping"),
            with_hint("the file must map setting names to values"),
            "lines of the form name: value",
        )),
    }
}

/// Every key inside a block, as a dotted path, with the flag that it sets.
pub(super) fn nested_keys() -> impl Iterator<Item = (String, &'static str)> {
    let tls = BLOCK_KEYS.iter().flat_map(|(key, client, peer)| {
        [(format!("{CLIENT_BLOCK}.{key}"), *client), (format!("{PEER_BLOCK}.{key}"), *peer)]
    });
    let others = OTHER_NESTED_KEYS.iter().map(|(path, flag)| ((*path).to_owned(), *flag));
    tls.chain(others).filter(|(_, flag)| !flag.is_empty())
}

/// Fails if a TLS setting stands outside its block. Fairlead reads it there, but etcd has run without it.
pub(super) fn reject_misplaced(file: &Settings) -> Result<(), Invalid> {
    let is_misplaced = |name: &str| {
        let differs = |flag: &Flag| !value::same(flag.kind, file.text(name), flag.default);
        file.is_set(name) && !file.place(name).contains('.') && table::find(name).is_some_and(differs)
    };
    match nested_keys().find(|(path, name)| path.contains("-transport-security.") && is_misplaced(name)) {
        None => Ok(()),
        Some((path, name)) => Err(Invalid::new(
            format!("{} is at the top level", file.place(name)),
            "etcd has ignored it there, and it would change how the imported data is served",
            format!("removing it, or moving it to {path}"),
        )),
    }
}

/// `prefix` is empty at the top level, and else the path of the block with a final dot.
fn parse_mapping(prefix: &str, mapping: &[(String, Value)], settings: &mut Settings) -> Result<(), Invalid> {
    for (key, value) in mapping {
        // etcd decodes the file with Go's JSON package, which ignores the case of keys.
        let path = format!("{prefix}{}", key.to_ascii_lowercase());
        let block_prefix = format!("{path}.");
        let name = nested_keys().find(|(nested, _)| *nested == path).map_or(path.as_str(), |(_, flag)| flag);
        if let Some(flag) = table::find(name) {
            let before =
                settings.is_set(flag.name).then(|| (settings.place(flag.name), settings.text(flag.name).to_owned()));
            set(flag, &path, value, settings)?;
            if let Some((other, text)) = before
                && other.contains('.') != path.contains('.')
                && !value::same(flag.kind, &text, settings.text(flag.name))
            {
                let what = format!("{other} and {path} disagree");
                return Err(Invalid::new(what, "etcd reads only the key in the block", "keeping only that one"));
            }
        } else if nested_keys().any(|(nested, _)| nested.starts_with(&block_prefix)) {
            match value {
                Value::Null => {}
                Value::Map(block) => parse_mapping(&block_prefix, block, settings)?,
                _ => {
                    let what = format!("{path} is not a mapping");
                    return Err(Invalid::new(
                        what,
                        "this key takes nested settings",
                        "indented name: value lines below it",
                    ));
                }
            }
        } else {
            let blocks = [CLIENT_BLOCK, PEER_BLOCK].map(str::to_owned);
            let nearest = nearest(&path, table::names().chain(blocks).chain(nested_keys().map(|(nested, _)| nested)));
            settings.note(Notice::UnknownKey { key: format!("{prefix}{}", key.escape_debug()), nearest });
        }
    }
    Ok(())
}

fn set(flag: &'static Flag, spelt: &str, value: &Value, settings: &mut Settings) -> Result<(), Invalid> {
    let text = match value {
        Value::Null => return Ok(()),
        Value::List(items) => items.iter().map(|item| scalar(spelt, item)).collect::<Result<Vec<_>, _>>()?.join(","),
        Value::Map(gates) if flag.name == "feature-gates" => gates
            .iter()
            .map(|(gate, on)| Ok(format!("{gate}={}", flag_syntax(Kind::Bool, scalar(spelt, on)?))))
            .collect::<Result<Vec<_>, Invalid>>()?
            .join(","),
        other => flag_syntax(flag.kind, scalar(spelt, other)?),
    };
    if text.is_empty() {
        return Ok(()); // as in etcd's own sample file: an empty text stands for the default
    }
    settings.set(flag, Origin::File, spelt, text)
}

fn scalar<'a>(spelt: &str, value: &'a Value) -> Result<&'a str, Invalid> {
    value.as_str().ok_or_else(|| {
        Invalid::new(
            format!("invalid value of {spelt}"),
            "it is not a string, a number or a boolean",
            format!("{spelt}: VALUE"),
        )
    })
}

/// Rewrites YAML's booleans and numbers (`yes`, `8e9`) as a flag of this kind takes them. A string flag keeps what was written.
fn flag_syntax(kind: Kind, written: &str) -> String {
    let typed = fairlead_yaml::parse(written.as_bytes()).ok().and_then(|document| match document.root {
        Value::Float(number) => number.to_string().parse().ok().map(Value::Int),
        other => Some(other),
    });
    match (kind, typed) {
        (Kind::Bool, Some(Value::Bool(on))) => on.to_string(),
        (Kind::Duration, Some(Value::Int(nanos))) => format!("{nanos}ns"),
        (Kind::Uint | Kind::Int | Kind::Bytes | Kind::Millis, Some(Value::Int(number))) => number.to_string(),
        _ => written.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(file: &[u8]) -> Settings {
        let mut settings = Settings::default();
        parse(Path::new("etcd.yml"), |_| Ok(file.to_vec()), &mut settings).unwrap();
        settings
    }

    #[test]
    fn files_are_read_as_editors_save_them() {
        let utf16: Vec<u8> = "\u{feff}name: a\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for file in
            [&b"\xef\xbb\xbfname: a\n"[..], b"name: a\n---\n", b"name: b\nname: a\n", b"{\"name\": \"a\"}", &utf16]
        {
            assert_eq!(read(file).text("name"), "a", "{file:?}");
        }
    }

    #[test]
    fn the_flag_decides_the_type_of_its_value() {
        for (line, flag, value) in [
            ("strict-reconfig-check: yes", "strict-reconfig-check", "true"),
            ("enable-pprof: no", "enable-pprof", "false"),
            ("quota-backend-bytes: 8.589934592e+09", "quota-backend-bytes", "8589934592"),
            ("grpc-keepalive-timeout: 5_000", "grpc-keepalive-timeout", "5000ns"),
            ("feature-gates: {LeaseCheckpoint: on}", "feature-gates", "LeaseCheckpoint=true"),
            ("name: n", "name", "n"),
            ("initial-cluster-token: 007", "initial-cluster-token", "007"),
            ("socket-options: {reuse-address: true, reuse-port: true}", "socket-reuse-port", "true"),
            ("discovery-config: {client: {endpoints: [a, b]}}", "discovery-endpoints", "a,b"),
            ("Client-Transport-Security: {Client-Cert-Auth: true}", "client-cert-auth", "true"),
        ] {
            let settings = read(line.as_bytes());
            assert!(settings.is_set(flag), "{line}");
            assert_eq!(settings.text(flag), value, "{line}");
        }
    }

    #[test]
    fn an_unknown_key_gets_a_warning_that_names_it() {
        for (line, key, suggestion) in [
            ("log-outputz: default", "log-outputz", "log-outputs"),
            (
                "peer-transport-security: {cert-fil: x}",
                "peer-transport-security.cert-fil",
                "peer-transport-security.cert-file",
            ),
            (
                "peer-transport-security: {peer-client-cert-auth: true}",
                "peer-transport-security.peer-client-cert-auth",
                "peer-transport-security.client-cert-auth",
            ),
        ] {
            let warning = Notice::UnknownKey { key: key.to_owned(), nearest: Some(suggestion.to_owned()) };
            assert_eq!(read(line.as_bytes()).into_notices(), [warning], "{line}");
        }
    }
}
