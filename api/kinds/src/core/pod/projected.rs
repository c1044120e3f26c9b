//! Projected volumes: files of several sources in one directory.
//!
//! Does not: judge trust bundles and certificates of pods, whose features are off in 1.36; `disabled` takes them out.
//! Source: k8s.io/kubernetes `pkg/apis/core/validation/validation.go` (`validateProjectionSources`).

use std::collections::HashSet;

use fairlead_api::field::Error;

use super::volumes::{downward_file, key_to_path, mode, not_reserved};
use crate::check::Cursor;
use crate::core::volume_source::required;
use crate::strategy::Errors;

const KINDS: [&str; 6] =
    ["secret", "configMap", "downwardAPI", "serviceAccountToken", "clusterTrustBundle", "podCertificate"];

/// Complains about a projected volume.
pub(super) fn valid(volume: &Cursor<'_>, errors: &mut Errors) {
    mode(&volume.get("defaultMode"), errors);
    let sources = volume.get("sources");
    let mut taken = HashSet::new();
    let mut take = |path: &str, shown: &str, errors: &mut Errors| {
        if !path.is_empty() && !taken.insert(path.to_owned()) {
            errors.push(Error::invalid(volume.path(), shown, "conflicting duplicate paths"));
        }
    };
    for source in sources.items() {
        for kind in ["secret", "configMap"] {
            let files = source.get(kind);
            if files.is_present() {
                required(&files, &["name"], errors);
            }
            for item in files.get("items").items() {
                key_to_path(&item, errors);
                take(item.get("path").text(), files.get("name").text(), errors);
            }
        }
        let downward = source.get("downwardAPI");
        for file in downward.get("items").items() {
            downward_file(&downward.with(Some(file.value())), errors);
            let path = file.get("path");
            take(path.text(), path.text(), errors);
        }
        if source.has("serviceAccountToken") {
            token(volume, &source.get("serviceAccountToken"), errors);
        }
        if KINDS.iter().filter(|kind| source.has(kind)).count() > 1 {
            source.forbidden(errors, "may not specify more than 1 volume type per source");
        }
    }
}

fn token(volume: &Cursor<'_>, token: &Cursor<'_>, errors: &mut Errors) {
    let seconds = token.get("expirationSeconds");
    if seconds.int() < 600 {
        seconds.invalid_number(errors, "may not specify a duration less than 10 minutes");
    }
    if seconds.int() > 1 << 32 {
        seconds.invalid_number(errors, "may not specify a duration larger than 2^32 seconds");
    }
    let place = volume.get("path");
    let path = place.with(token.map().and_then(|map| map.get("path")));
    match path.text() {
        "" => path.required(errors, ""),
        _ => not_reserved(&path, errors),
    }
}
