//! As whom the headers of a request want to act.

use std::fmt::Write as _;

use fairlead_api::status::Status;
use fairlead_api::text::{percent_decode, quote};
use fairlead_api::user::User;
use http::{HeaderMap, HeaderName};

const USER: HeaderName = HeaderName::from_static("impersonate-user");
const GROUP: HeaderName = HeaderName::from_static("impersonate-group");
const UID: HeaderName = HeaderName::from_static("impersonate-uid");
const EXTRA: &str = "impersonate-extra-";

/// The wanted user, without groups that go without saying; `None` if nobody else is wanted.
///
/// # Errors
/// When there are groups and the like without a name.
pub(super) fn read(headers: &HeaderMap) -> Result<Option<User>, Status> {
    let text = |value: &http::HeaderValue| String::from_utf8_lossy(value.as_bytes()).into_owned();
    let one = |name: &HeaderName| headers.get(name).map(text).unwrap_or_default();
    let mut user = User {
        name: one(&USER),
        uid: one(&UID),
        groups: headers.get_all(GROUP).iter().map(text).collect(),
        ..User::default()
    };
    for (name, value) in headers {
        if let Some(key) = name.as_str().strip_prefix(EXTRA) {
            user.extra.entry(unescaped(key)).or_default().push(text(value));
        }
    }
    match (user.name.is_empty(), user == User::default()) {
        (false, _) => Ok(Some(user)),
        (true, true) => Ok(None),
        (true, false) => {
            Err(Status::bad_request(format!("requested {} without impersonating a user name", as_go_prints(&user))))
        }
    }
}

/// Takes the headers away, so that nobody behind acts on them again.
pub(super) fn clean(headers: &mut HeaderMap) {
    let names: Vec<HeaderName> =
        headers.keys().filter(|name| name.as_str().starts_with("impersonate-")).cloned().collect();
    names.iter().for_each(|name| drop(headers.remove(name)));
}

/// Percent-decoded; as it is, where that cannot be.
fn unescaped(key: &str) -> String {
    percent_decode(key).map_or_else(|| key.to_owned(), |bytes| String::from_utf8_lossy(&bytes).into_owned())
}

/// The answer holds Go's print of its own struct.
fn as_go_prints(user: &User) -> String {
    let list = |all: &[String]| all.iter().map(|each| quote(each)).collect::<Vec<_>>().join(", ");
    let groups = match user.groups.is_empty() {
        true => "(nil)".to_owned(),
        false => format!("{{{}}}", list(&user.groups)),
    };
    let mut extra = String::from(if user.extra.is_empty() { "(nil)" } else { "{" });
    for (place, (key, values)) in user.extra.iter().enumerate() {
        let comma = if place > 0 { ", " } else { "" };
        write!(extra, "{comma}{}:[]string{{{}}}", quote(key), list(values)).expect("writing to a string cannot fail");
    }
    extra.push_str(if user.extra.is_empty() { "" } else { "}" });
    format!(
        "&user.DefaultInfo{{Name:\"\", UID:{}, Groups:[]string{groups}, Extra:map[string][]string{extra}}}",
        quote(&user.uid)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(all: &[(&'static str, &'static str)]) -> HeaderMap {
        let header =
            |(name, value): &(&'static str, &'static str)| (HeaderName::from_static(name), value.parse().unwrap());
        all.iter().map(header).collect()
    }

    #[test]
    fn headers_say_who_is_wanted() {
        assert_eq!(read(&headers(&[("accept", "x")])).unwrap(), None);
        let mut all =
            headers(&[("impersonate-user", "joe"), ("impersonate-uid", "7"), ("impersonate-extra-a%2fb", "1")]);
        all.append(GROUP, "dev".parse().unwrap());
        all.append(GROUP, "ops".parse().unwrap());
        let wanted = read(&all).unwrap().unwrap();
        assert_eq!((wanted.name.as_str(), wanted.uid.as_str(), wanted.groups.len()), ("joe", "7", 2));
        assert_eq!(wanted.extra["a/b"], ["1"]);
        clean(&mut all);
        assert!(all.is_empty());
    }

    #[test]
    fn groups_without_a_name_are_refused() {
        let refused = read(&headers(&[("impersonate-group", "dev")])).unwrap_err();
        assert_eq!(
            refused.message,
            r#"requested &user.DefaultInfo{Name:"", UID:"", Groups:[]string{"dev"}, Extra:map[string][]string(nil)} without impersonating a user name"#
        );
    }

    #[test]
    fn keys_that_are_no_escapes_stay_as_they_are() {
        for (key, expected) in [("a%2Fb", "a/b"), ("a%2", "a%2"), ("a%zz", "a%zz"), ("a%", "a%"), ("a", "a")] {
            assert_eq!(unescaped(key), expected);
        }
    }
}
