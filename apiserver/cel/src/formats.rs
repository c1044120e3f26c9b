//! Formats of texts, as schemas name them: whether a text has one, and what a text of a length or a point in time means.
//!
//! Source: kube-openapi `pkg/validation/strfmt`, `pkg/internal/third_party/govalidator`.

use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};
use fairlead_api::time::{BadTime, Duration, Instant, Precision};
use fairlead_kinds::check::{ip, names};
use regex::Regex;

use crate::library::url;

const HOSTNAME_BYTES_MAX: usize = 255;
const LABEL_BYTES_MAX: usize = 63;
const NANOS: i64 = 1_000_000_000;

/// Formats that an expression tells.
const PATTERNS: [(&str, &str); 11] = [
    ("uuid", "(?i)^[0-9a-f]{8}-?[0-9a-f]{4}-?[0-9a-f]{4}-?[0-9a-f]{4}-?[0-9a-f]{12}$"),
    ("uuid3", "(?i)^[0-9a-f]{8}-?[0-9a-f]{4}-?3[0-9a-f]{3}-?[0-9a-f]{4}-?[0-9a-f]{12}$"),
    ("uuid4", "(?i)^[0-9a-f]{8}-?[0-9a-f]{4}-?4[0-9a-f]{3}-?[89ab][0-9a-f]{3}-?[0-9a-f]{12}$"),
    ("uuid5", "(?i)^[0-9a-f]{8}-?[0-9a-f]{4}-?5[0-9a-f]{3}-?[89ab][0-9a-f]{3}-?[0-9a-f]{12}$"),
    ("ssn", "^[0-9]{3}[- ][0-9]{2}[- ][0-9]{4}$"),
    ("hexcolor", "^#?([0-9a-fA-F]{3}|[0-9a-fA-F]{6})$"),
    (
        "rgbcolor",
        "^rgb\\(\\s*(0|[1-9][0-9]?|1[0-9]{0,2}|2[0-4][0-9]|25[0-5])(\\s*,\\s*(0|[1-9][0-9]?|1[0-9]{0,2}|2[0-4][0-9]|25[0-5])){2}\\s*\\)$",
    ),
    ("byte", "^(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=|[A-Za-z0-9+/]{4})$"),
    ("bsonobjectid", "^[0-9a-fA-F]{24}$"),
    (
        "mac",
        "^(([0-9a-fA-F]{2}(:[0-9a-fA-F]{2}){5}(:[0-9a-fA-F]{2}){0,2})|([0-9a-fA-F]{2}(-[0-9a-fA-F]{2}){5}(-[0-9a-fA-F]{2}){0,2})|([0-9a-fA-F]{4}(\\.[0-9a-fA-F]{4}){2,3}))$",
    ),
    (
        "creditcard",
        "^(?:4[0-9]{12}(?:[0-9]{3})?|5[1-5][0-9]{14}|6(?:011|5[0-9][0-9])[0-9]{12}|3[47][0-9]{13}|3(?:0[0-5]|[68][0-9])[0-9]{11}|(?:2131|1800|35[0-9]{3})[0-9]{11})$",
    ),
];

static COMPILED: LazyLock<Vec<(&str, Regex)>> = LazyLock::new(|| {
    let compile =
        |(name, pattern): (&'static str, &str)| (name, Regex::new(pattern).expect("the patterns above are good"));
    PATTERNS.into_iter().map(compile).collect()
});
static HOSTNAME: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = r"^([a-zA-Z0-9\p{S}\p{L}]((-?[a-zA-Z0-9\p{S}\p{L}]{0,62})?)|([a-zA-Z0-9\p{S}\p{L}](([a-zA-Z0-9-\p{S}\p{L}]{0,61}[a-zA-Z0-9\p{S}\p{L}])?)(\.)){1,}([a-zA-Z\p{L}]){2,63})$";
    Regex::new(pattern).expect("the pattern above is good")
});

/// Formats that are no expression's.
const OTHERS: [&str; 14] = [
    "uri",
    "email",
    "hostname",
    "ipv4",
    "ipv6",
    "cidr",
    "isbn",
    "isbn10",
    "isbn13",
    "password",
    "date",
    "datetime",
    "duration",
    "k8sshortname",
];

/// Whether texts are judged by a format. Dashes in its name do not count.
pub fn is_known(format: &str) -> bool {
    let format = format.replace('-', "");
    let is = |name: &str| name == format;
    format == "k8slongname" || OTHERS.into_iter().any(is) || PATTERNS.iter().any(|(name, _)| is(name))
}

/// Whether a text has a format; one that nobody knows is everybody's. Dashes in the format's name do not count.
pub fn has(format: &str, text: &str) -> bool {
    let format = format.replace('-', "");
    let matches = |name: &str, text: &str| {
        COMPILED.iter().find(|(each, _)| *each == name).is_none_or(|(_, pattern)| pattern.is_match(text))
    };
    match format.as_str() {
        "uri" => url::Url::request(text).is_ok(),
        "email" => is_email(text),
        "hostname" => {
            let is_short =
                text.len() <= HOSTNAME_BYTES_MAX && text.split('.').all(|part| part.len() <= LABEL_BYTES_MAX);
            is_short && HOSTNAME.is_match(text)
        }
        "ipv4" => ip::parse(text).is_some() && text.contains('.'),
        "ipv6" => ip::parse(text).is_some() && text.contains(':'),
        "cidr" => ip::parse_network(text).is_some(),
        "isbn" => is_isbn10(text) || is_isbn13(text),
        "isbn10" => is_isbn10(text),
        "isbn13" => is_isbn13(text),
        "creditcard" => {
            let digits: String = text.chars().filter(char::is_ascii_digit).collect();
            matches("creditcard", &digits) && passes_luhn(&digits)
        }
        "date" => date(text).is_some(),
        "datetime" => is_date_time(text),
        "duration" => duration(text).is_some(),
        "k8sshortname" => names::dns_label(text, false).is_empty(),
        "k8slongname" => names::dns_subdomain(text, false).is_empty(),
        name => matches(name, text),
    }
}

/// An address as mail has it: `a@b`, or `Name <a@b>`.
fn is_email(text: &str) -> bool {
    let text = text.trim();
    let address = match text.strip_suffix('>') {
        Some(rest) => rest.rsplit_once('<').map(|(_, address)| address),
        None => Some(text),
    };
    let Some((local, domain)) = address.and_then(|address| address.rsplit_once('@')) else { return false };
    let is_atom = |part: &str| {
        let is_letter =
            |letter: char| letter.is_alphanumeric() || !letter.is_ascii() || "!#$%&'*+-/=?^_`{|}~".contains(letter);
        !part.is_empty() && part.chars().all(is_letter)
    };
    let is_quoted = local.len() > 1 && local.starts_with('"') && local.ends_with('"');
    let is_literal = domain.starts_with('[') && domain.ends_with(']');
    (is_quoted || local.split('.').all(is_atom)) && (is_literal || domain.split('.').all(is_atom))
}

fn book_number(text: &str) -> Vec<u32> {
    let letters = text.chars().filter(|letter| !letter.is_whitespace() && *letter != '-');
    // What is no digit spoils the length of a number, or its sum.
    letters.map(|letter| letter.to_digit(10).unwrap_or(if letter == 'X' { 10 } else { 100 })).collect()
}

fn is_isbn10(text: &str) -> bool {
    let digits = book_number(text);
    let sum: u32 = digits.iter().zip(1..).map(|(digit, weight)| digit * weight).sum();
    digits.len() == 10 && digits[..9].iter().all(|digit| *digit < 10) && digits[9] <= 10 && sum.is_multiple_of(11)
}

fn is_isbn13(text: &str) -> bool {
    let digits = book_number(text);
    let sum: u32 = digits.iter().zip([1, 3].into_iter().cycle()).map(|(digit, weight)| digit * weight).sum();
    digits.len() == 13 && digits.iter().all(|digit| *digit < 10) && sum.is_multiple_of(10)
}

fn passes_luhn(digits: &str) -> bool {
    let digits = digits.bytes().rev().map(|byte| u32::from(byte - b'0'));
    let sum: u32 =
        digits.enumerate().map(|(at, digit)| if at % 2 == 1 { digit * 2 / 10 + digit * 2 % 10 } else { digit }).sum();
    sum.is_multiple_of(10)
}

/// `2006-01-02`, as its midnight.
pub(crate) fn date(text: &str) -> Option<Instant> {
    let is_plain = text.len() == 10 && text.is_ascii();
    Instant::parse(&format!("{text}T00:00:00Z"), Precision::Seconds).ok().filter(|_| is_plain)
}

fn is_date_time(text: &str) -> bool {
    let lower = text.to_lowercase();
    let Some((day, time)) = lower.split_once('t') else { return false };
    let time = time.split('t').next().unwrap_or_default();
    let zone = time.find(['z', '+', '-']).unwrap_or(time.len());
    let (clock, zone) = time.split_at(zone);
    let (clock, fraction) = clock.split_at_checked(8).unwrap_or((clock, ""));
    let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let is_clock = |text: &str, first_max: &str| {
        let parts: Vec<&str> = text.split(':').collect();
        parts.iter().all(|part| part.len() == 2 && is_digits(part))
            && parts[0] <= first_max
            && parts[1..].iter().all(|part| *part <= "59")
    };
    let has_fraction = fraction.is_empty() || fraction.len() > 1 && is_digits(&fraction[1..]);
    let has_zone = zone == "z" || zone.len() == 6 && is_clock(&zone[1..], "99");
    date(day).is_some() && clock.len() == 8 && is_clock(clock, "23") && has_fraction && has_zone
}

/// A date with a time; without a zone it is universal time, and nothing is the beginning of all.
pub(crate) fn date_time(text: &str) -> Option<Instant> {
    if text.is_empty() {
        return Some(Instant { seconds: 0, nanos: 0 });
    }
    moment(text).or_else(|_| moment(&format!("{text}Z"))).ok()
}

/// A moment with all digits behind its seconds.
pub(crate) fn moment(text: &str) -> Result<Instant, BadTime> {
    let moment = Instant::parse(text, Precision::Seconds)?;
    let digits = text.split_once('.').map_or("", |(_, fraction)| fraction);
    let nanos = digits.bytes().take_while(u8::is_ascii_digit).chain(std::iter::repeat(b'0')).take(9);
    Ok(Instant { nanos: nanos.fold(0, |nanos, digit| nanos * 10 + u32::from(digit - b'0')), ..moment })
}

/// Go's durations, and words as in `3 days 2 hours`; in nanoseconds.
pub(crate) fn duration(text: &str) -> Option<i64> {
    const UNITS: [(&[&str], i64); 8] = [
        (&["ns", "nano"], 1),
        (&["us", "µs", "micro"], 1_000),
        (&["ms", "milli"], 1_000_000),
        (&["s", "sec"], NANOS),
        (&["m", "min"], 60 * NANOS),
        (&["h", "hr", "hour"], 3_600 * NANOS),
        (&["d", "day"], 86_400 * NANOS),
        (&["w", "wk", "week"], 604_800 * NANOS),
    ];
    if let Ok(Duration(nanos)) = Duration::parse(text) {
        return Some(nanos);
    }
    let (mut total, mut rest) = (None, text);
    while let Some(start) = rest.find(|letter: char| letter.is_ascii_digit()) {
        let digits = rest[start..].bytes().take_while(u8::is_ascii_digit).count();
        let (number, behind) = rest[start..].split_at(digits);
        let behind = behind.trim_start();
        let end = behind.find(|letter: char| !letter.is_ascii_alphabetic() && letter != 'µ').unwrap_or(behind.len());
        let (unit, behind) = behind.split_at(end);
        rest = behind;
        let (number, unit) = (number.parse::<i64>().ok()?, unit.to_lowercase());
        let is =
            |names: &&[&str]| names.contains(&unit.as_str()) || names.last().is_some_and(|name| unit.starts_with(name));
        for (_, scale) in UNITS.iter().filter(|(names, _)| is(names)) {
            total = Some(total.unwrap_or_default() + number.checked_mul(*scale)?);
        }
    }
    total
}

/// Bytes as text.
pub(crate) fn base64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

/// Bytes out of base64, in either alphabet.
pub(crate) fn bytes(text: &str) -> Option<Vec<u8>> {
    URL_SAFE.decode(text).or_else(|_| STANDARD.decode(text)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_are_told_apart() {
        for (format, good, bad) in [
            ("uri", "https://a.b/c?d", "a b"),
            ("email", "a.b@c.d", "a@"),
            ("hostname", "a-b.example", "-a"),
            ("ipv4", "1.2.3.4", "::1"),
            ("ipv6", "::1", "1.2.3.4"),
            ("cidr", "10.0.0.0/8", "10.0.0.0"),
            ("mac", "01:23:45:67:89:ab", "01:23"),
            ("uuid", "6BA7B810-9dad-11d1-80b4-00c04fd430c8", "6ba7"),
            ("uuid4", "57b73598-8764-4ad0-a76a-679bb6640eb1", "6ba7b810-9dad-11d1-80b4-00c04fd430c8"),
            ("isbn", "978-0321751041", "978-0321751042"),
            ("isbn10", "0321751043", "0321751044"),
            ("creditcard", "4111-1111-1111-1111", "4111-1111-1111-1112"),
            ("ssn", "111-11-1111", "111111111"),
            ("hexcolor", "#FFFFFF", "#FF"),
            ("rgbcolor", "rgb(255, 0,1)", "rgb(256,0,1)"),
            ("byte", "aGVsbG8=", "a"),
            ("bsonobjectid", "507f1f77bcf86cd799439011", "507f"),
            ("date", "2024-02-29", "2023-02-29"),
            ("date-time", "2014-12-15T19:30:20.000Z", "2014-12-15 19:30:20"),
            ("duration", "3 days", "soon"),
            ("k8s-short-name", "a-b", "a.b"),
            ("k8s-long-name", "a.b", "A"),
        ] {
            assert!(has(format, good), "{format} {good}");
            assert!(!has(format, bad), "{format} {bad}");
        }
        assert!(has("password", "") && has("nobody-knows", "x"));
    }

    #[test]
    fn durations_may_be_words() {
        let hour = 3_600 * NANOS;
        for (text, nanos) in
            [("90m", Some(hour * 3 / 2)), ("1 hour 30 min", Some(hour * 3 / 2)), ("2w", Some(336 * hour)), ("x", None)]
        {
            assert_eq!(duration(text), nanos, "{text}");
        }
    }
}
