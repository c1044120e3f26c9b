//! Names of images, as far as defaults need them.
//!
//! Source: k8s.io/kubernetes `pkg/util/parsers/parsers.go`, distribution/reference `normalize.go`, `regexp.go`.

/// Whether a name means whatever image is the latest: by its tag, or because it has neither tag nor digest. A name that is
/// none does not.
pub(super) fn is_latest(image: &str) -> bool {
    let (name, digest) = image.split_once('@').map_or((image, None), |(name, digest)| (name, Some(digest)));
    let (domain, path) = split_domain(name);
    let (path, tag) = path.split_once(':').map_or((path, None), |(path, tag)| (path, Some(tag)));
    let is_name = path.split('/').all(is_component) && domain.is_none_or(is_domain);
    let is_digest = |digest: &str| {
        let hex = digest.split_once(':').map(|(_, hex)| hex).unwrap_or_default();
        hex.len() >= 32 && hex.bytes().all(|byte| byte.is_ascii_hexdigit())
    };
    let is_bare_id =
        domain.is_none() && tag.is_none() && path.len() == 64 && path.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_name && !is_bare_id && digest.is_none_or(is_digest) && tag.map_or(digest.is_none(), |tag| tag == "latest")
}

/// The registry, if the name begins with one.
fn split_domain(name: &str) -> (Option<&str>, &str) {
    match name.split_once('/') {
        Some((first, rest))
            if first.contains(['.', ':'])
                || first == "localhost"
                || first.bytes().any(|byte| byte.is_ascii_uppercase()) =>
        {
            (Some(first), rest)
        }
        _ => (None, name),
    }
}

fn is_domain(domain: &str) -> bool {
    domain.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b':' | b'[' | b']'))
}

/// Lower case letters and digits, with `.`, `_`, `__` or dashes between them.
fn is_component(component: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    let mut separators =
        component.split(|letter: char| letter.is_ascii() && is_plain(letter as u8)).filter(|part| !part.is_empty());
    let bytes = component.as_bytes();
    let has_edges = bytes.first().zip(bytes.last()).is_some_and(|(first, last)| is_plain(*first) && is_plain(*last));
    has_edges && separators.all(|part| matches!(part, "." | "_" | "__") || part.bytes().all(|byte| byte == b'-'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_image_has_that_tag_or_none() {
        let digest = format!("a@sha256:{}", "0".repeat(64));
        for (image, expected) in [
            ("nginx", true),
            ("nginx:latest", true),
            ("nginx:1.27", false),
            ("registry.k8s.io:443/pause", true),
            ("localhost/a/b_c:latest", true),
            ("example.com/a:1@sha256:x", false),
            (digest.as_str(), false),
            ("Nginx", false),
            ("", false),
            ("a b", false),
        ] {
            assert_eq!(is_latest(image), expected, "{image}");
        }
    }
}
