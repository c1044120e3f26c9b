//! Files of one volume that get in each other's way: two of one path, or one where another needs a directory.
//!
//! Source: k8s.io/kubernetes `pkg/api/pod/warnings.go` (`warningsForOverlappingVirtualPaths`).

use fairlead_api::text::quote;

use crate::check::Cursor;

/// A file and who brings it.
#[derive(Clone, PartialEq)]
struct File {
    path: String,
    source: String,
}

impl File {
    fn shown(&self) -> String {
        match self.source.as_str() {
            "" => quote(&self.path),
            source => format!("{} ({source})", quote(&self.path)),
        }
    }

    /// Whether one of them is the other, or lies in it.
    fn meets(&self, other: &File) -> bool {
        let within = |one: &str, other: &str| {
            one.strip_prefix(other).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        let is_none = self.path.is_empty() || other.path.is_empty();
        !is_none && (within(&self.path, &other.path) || within(&other.path, &self.path))
    }
}

fn files(source: &Cursor<'_>, said: &str) -> Vec<File> {
    let file = |(path, _): (&str, _)| File { path: path.trim_end_matches('/').to_owned(), source: said.to_owned() };
    source.get("items").items_by("path").map(file).collect()
}

fn named(kind: &str, source: &Cursor<'_>, name: &str) -> String {
    format!("{kind} {}", quote(source.get(name).text()))
}

/// Warns of the files of each volume that meet.
pub(super) fn warnings(volumes: &Cursor<'_>, warnings: &mut Vec<String>) {
    for (name, volume) in volumes.items_by("name") {
        let name = quote(name);
        let mut judge = |kind: &str, files: Vec<File>| {
            for (at, file) in files.iter().enumerate() {
                for earlier in files[..at].iter().filter(|earlier| file.meets(earlier)) {
                    let (one, other) = (file.shown(), earlier.shown());
                    warnings.push(format!("volume {name} ({kind}): overlapping paths: {one} with {other}"));
                }
            }
        };
        let [config, secret, downward] = ["configMap", "secret", "downwardAPI"].map(|kind| volume.get(kind));
        judge(&named("ConfigMap", &config, "name"), files(&config, ""));
        judge(&named("Secret", &secret, "secretName"), files(&secret, ""));
        judge("DownwardAPI", files(&downward, ""));
        if !volume.has("projected") {
            continue;
        }
        let projected = volume.get("projected");
        let sources = projected.get("sources");
        judge("Projected", sources.items().flat_map(|source| projected_files(&source)).collect());
        for _ in sources.items().filter(|source| source.map().is_none_or(|map| map.is_empty())) {
            warnings.push(format!("volume {name} (Projected) has no sources provided"));
        }
    }
}

fn projected_files(source: &Cursor<'_>) -> Vec<File> {
    let [config, secret, downward, token] =
        ["configMap", "secret", "downwardAPI", "serviceAccountToken"].map(|kind| source.get(kind));
    if !config.get("items").is_absent() {
        files(&config, &named("ConfigMap", &config, "name"))
    } else if !secret.get("items").is_absent() {
        files(&secret, &named("Secret", &secret, "name"))
    } else if !downward.get("items").is_absent() {
        files(&downward, "DownwardAPI")
    } else if token.is_present() {
        let path = token.get("path").text().trim_end_matches('/').to_owned();
        vec![File { path, source: "ServiceAccountToken".to_owned() }]
    } else {
        Vec::new()
    }
}

#[cfg(test)]
mod tests {
    use fairlead_api::json;

    use super::*;

    #[test]
    fn files_meet_where_one_needs_a_directory() {
        let volumes = r#"[{"name":"c","configMap":{"name":"m","items":[{"key":"a","path":"p"},{"key":"b","path":"p/q"},
            {"key":"c","path":"pq"}]}},{"name":"v","projected":{"sources":[{"secret":{"name":"s","items":[{"key":"a",
            "path":"token"}]}},{"serviceAccountToken":{"path":"token"}},{}]}}]"#;
        let mut said = Vec::new();
        warnings(&Cursor::new("volumes", json::decode_value(volumes.as_bytes()).unwrap()), &mut said);
        assert_eq!(
            said,
            [
                r#"volume "c" (ConfigMap "m"): overlapping paths: "p/q" with "p""#,
                r#"volume "v" (Projected): overlapping paths: "token" (ServiceAccountToken) with "token" (Secret "s")"#,
                r#"volume "v" (Projected) has no sources provided"#,
            ]
        );
    }
}
