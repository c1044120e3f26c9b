//! The operator's flags for a component. Each replaces our flag of the same name, as in k3s.
//! `NAME+=VALUE` comes after ours instead, and `NAME-=VALUE` before.

use std::ffi::{OsStr, OsString};

/// Lists to which the operator's values are added. Without ours the cluster would not work, or would lose a protection.
const EXTENDED: [&str; 9] = [
    "disable-admission-plugins",
    "enable-admission-plugins",
    "service-account-key-file",
    "requestheader-allowed-names",
    "node-labels",
    "register-with-taints",
    "network-disable",
    "image-archive",
    "component-log",
];
/// A flag of ours, and another one that takes its place.
const ALTERNATIVES: [(&str, &str); 2] =
    [("authorization-mode", "authorization-config"), ("enable-admission-plugins", "admission-control")];

/// `None` for a word that is the value of the flag before it.
fn name_of(word: &OsStr) -> Option<String> {
    let word = word.to_string_lossy();
    Some(
        word.strip_prefix('-')?
            .trim_start_matches('-')
            .split('=')
            .next()?
            .trim_end_matches(['+', '-'])
            .replace('_', "-"),
    )
}

/// A flag without the `sign` at the end of its name, if it has that.
fn without_sign(word: &OsStr, sign: char) -> Option<OsString> {
    let (name, value) = word.to_str().filter(|word| word.starts_with('-'))?.split_once('=')?;
    Some(format!("{}={value}", name.strip_suffix(sign)?).into())
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Extra(pub(crate) Vec<OsString>);

impl Extra {
    /// Each flag with its name, as one word or two.
    pub(crate) fn flags(&self) -> impl Iterator<Item = (String, &[OsString])> {
        self.0.chunk_by(|_, next| name_of(next).is_none()).map(|words| (name_of(&words[0]).unwrap_or_default(), words))
    }

    /// The last value of a flag; `true` if it stands alone.
    pub(crate) fn value(&self, name: &str) -> Option<String> {
        let (_, words) = self.flags().filter(|(each, _)| each == name).last()?;
        let inline = words[0].to_string_lossy().split_once('=').map(|(_, value)| value.to_owned());
        inline.or_else(|| Some(words.get(1).map_or("true".into(), |word| word.to_string_lossy()).into_owned()))
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.value(name).is_some()
    }

    pub(crate) fn filter(&self, keep: &dyn Fn(&str) -> bool) -> Extra {
        Extra(self.flags().filter(|(name, _)| keep(name)).flat_map(|(_, words)| words.to_vec()).collect())
    }

    fn replaces(&self, ours: &str) -> bool {
        let disables_ours = || self.value("disable-admission-plugins").is_some_and(|it| it.contains("NodeRestriction"));
        let first = self.flags().find(|(name, _)| name == ours);
        let is_plain =
            first.is_some_and(|(_, words)| ['+', '-'].iter().all(|it| without_sign(&words[0], *it).is_none()));
        (is_plain && !EXTENDED.contains(&ours))
            || ALTERNATIVES.iter().any(|(name, other)| *name == ours && self.has(other))
            || (ours == "enable-admission-plugins" && disables_ours())
    }

    /// The whole command line.
    pub(crate) fn over(&self, ours: Vec<OsString>) -> Vec<OsString> {
        let mut line = Extra(ours).filter(&|name| !self.replaces(name)).0;
        for word in &self.0 {
            match without_sign(word, '-') {
                Some(flag) => line.insert(0, flag),
                None => line.push(without_sign(word, '+').unwrap_or_else(|| word.clone())),
            }
        }
        line
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flag_replaces_ours_unless_the_cluster_needs_both() {
        let words = |line: &str| line.split(' ').map(OsString::from).collect::<Vec<_>>();
        for (ours, theirs, is_kept) in [
            ("--node-ip=10.0.0.1", "--node-ip=0.0.0.0", false),
            ("--node-ip=10.0.0.1", "--node_ip 0.0.0.0", false),
            ("--node-ip=10.0.0.1", "--provider-id node-ip", true),
            ("--service-account-issuer=a", "--service-account-issuer=b --service-account-issuer=c", false),
            ("--authorization-mode=Node,RBAC", "--authorization-config=f", false),
            ("--enable-admission-plugins=NodeRestriction", "--enable-admission-plugins=AlwaysPullImages", true),
            ("--enable-admission-plugins=NodeRestriction", "--disable-admission-plugins=NodeRestriction", false),
            ("--node-labels=fairlead.io/server=true", "--node-labels=a=b", true),
        ] {
            let expected = if is_kept { format!("{ours} {theirs}") } else { theirs.to_owned() };
            assert_eq!(Extra(words(theirs)).over(words(ours)), words(&expected));
        }
        for (theirs, expected) in [("--a+=2 --a-=0+=", "--a=0+= --a=1 --a=2"), ("--a=2 --a+=3", "--a=2 --a=3")] {
            assert_eq!(Extra(words(theirs)).over(words("--a=1")), words(expected));
        }
    }
}
