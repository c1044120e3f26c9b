//! Writes settings as the flags, or as the file, that one release of etcd reads.

use std::collections::BTreeMap;
use std::path::Path;

use fairlead_store::base::shell::quoted;

use super::Release;
use super::reading::is_sequence;
use crate::etcd_flags::table::{Flag, Kind};
use crate::etcd_flags::value;

/// The lines of one form, and the settings that it cannot express.
pub(super) struct Printed {
    pub(super) lines: Vec<String>,
    pub(super) lacking: Vec<&'static Flag>,
}

pub(super) fn as_flags(release: Release, settings: &[(&'static Flag, String)]) -> Printed {
    let (mut lines, mut lacking) = (Vec::new(), Vec::new());
    for (flag, text) in settings {
        match release
            .flag_name(flag)
            .filter(|_| release.understands(flag, text) && release.objection(flag, text).is_none())
        {
            Some(name) => lines.push(format!("--{name}={}", quoted(&plain(flag, text)))),
            None => lacking.push(*flag),
        }
    }
    Printed { lines, lacking }
}

pub(super) fn as_file(release: Release, settings: &[(&'static Flag, String)]) -> Printed {
    let (mut lines, mut blocks, mut lacking) = (Vec::new(), BTreeMap::<String, Vec<String>>::new(), Vec::new());
    for (flag, text) in settings {
        let Some(path) = release.key(flag).filter(|_| release.objection(flag, text).is_none()) else {
            lacking.push(*flag);
            continue;
        };
        let value = typed(flag, &plain(flag, text));
        match path.split_once('.') {
            Some((block, key)) => blocks.entry(block.to_owned()).or_default().push(format!("  {key}: {value}")),
            None => lines.push(format!("{path}: {value}")),
        }
    }
    for (block, keys) in blocks {
        lines.push(format!("{block}:"));
        lines.extend(keys);
    }
    Printed { lines, lacking }
}

/// One spelling for each value: the one that etcd's flag takes, and that means the same in every working directory.
pub(super) fn plain(flag: &Flag, text: &str) -> String {
    let absolute = |path: &str| std::path::absolute(Path::new(path)).ok().map(|it| it.display().to_string());
    let items = || text.split(',').map(str::trim).filter(|item| !item.is_empty());
    let each = |change: &dyn Fn(&str) -> Option<String>| {
        Some(items().map(|item| change(item).unwrap_or_else(|| item.to_owned())).collect::<Vec<_>>().join(","))
    };
    let normal = match (flag.name, flag.kind) {
        ("auth-token", _) => each(&|option| {
            let (name, path) = option.split_once('=').filter(|(name, _)| name.ends_with("-key"))?;
            Some(format!("{name}={}", absolute(path)?))
        }),
        ("log-outputs", _) => each(&|output| match output {
            "default" if items().count() > 1 => Some("stderr".to_owned()),
            "default" | "stderr" | "stdout" | "systemd/journal" => None,
            path => absolute(path),
        }),
        (_, Kind::List | Kind::Urls) => each(&|_| None),
        (_, Kind::Path) => absolute(text),
        (_, Kind::Bool) => value::boolean(text).ok().map(|on| on.to_string()),
        (_, Kind::Int | Kind::Uint | Kind::Bytes) => value::bytes(text).ok().map(|number| number.to_string()),
        (_, Kind::Millis) => value::millis(text).ok().map(|time| time.as_millis().to_string()),
        _ => None,
    };
    normal.unwrap_or_else(|| text.to_owned())
}

/// JSON is YAML.
fn typed(flag: &Flag, text: &str) -> String {
    match flag.kind {
        Kind::Bool | Kind::Int | Kind::Uint | Kind::Number | Kind::Bytes | Kind::Millis => text.to_owned(),
        Kind::Duration => value::time(text).map_or_else(|_| text.to_owned(), |time| time.as_nanos().to_string()),
        _ if is_sequence(flag) => serde_json::Value::from_iter(text.split(',').filter(|it| !it.is_empty())).to_string(),
        _ => serde_json::Value::from(text).to_string(),
    }
}
