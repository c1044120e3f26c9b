//! Chooses the keys for a restore, and checks that they fit the backup: the newest of the data directory's, the given ones and those
//! that are sealed under the servers' token in the backup or later in its archive. Nothing is written before [`Keys::install`].

use std::path::Path;

use fairlead_api::body::{self, Form};
use fairlead_api::json::Unknown;
use fairlead_files::PRIVATE;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::ConfigMap;

use crate::error::{During as _, Error, Result};
use crate::secrets::{Ca, Secrets};
use crate::state::{CLUSTER, DataDir, keep_aside};
use crate::token::{Role, Token};
use crate::{key_files, objects, rotation};

/// The values of [`Keys::wanted`] in a backup. One that it lacks is empty.
pub(super) type Stored = Vec<Vec<u8>>;

/// The ConfigMaps that name the cluster's CA.
const WITH_CA: [&str; 2] = ["kube-public/cluster-info", "kube-system/kube-root-ca.crt"];

/// Values of [`rotation::KEYS`] from after the restored point. One that is absent is empty.
#[derive(Default)]
pub(super) struct Later {
    /// At the end of the point's timeline.
    pub(super) own: Vec<u8>,
    /// At the ends of the timelines that follow it, with their names.
    pub(super) successors: Vec<(String, Vec<u8>)>,
}

impl Later {
    fn records(&self) -> impl Iterator<Item = &[u8]> {
        [&self.own].into_iter().chain(self.successors.iter().map(|(_, record)| record)).map(Vec::as_slice)
    }
}

/// What the operator has kept: keys, tokens or both.
pub(super) struct Held {
    present: Option<Secrets>,
    newest: Option<Secrets>,
    tokens: Vec<Token>,
}

pub(super) struct Keys {
    /// The data directory's `cluster.json`, if it can be read.
    present: Option<Secrets>,
    newest: Secrets,
    tokens: Vec<Token>,
}

fn generation(record: &[u8]) -> u64 {
    record.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

fn unseal(record: &[u8], tokens: &[Token]) -> Option<Secrets> {
    tokens.iter().find_map(|token| Secrets::decrypt(record.get(size_of::<u64>()..)?, token).ok())
}

fn mismatch(problem: &str) -> Error {
    Error::permanent(format_args!(
        "{problem}, so nothing was changed; give --token-file the servers' token of the backup's cluster, or --restore-keys its \
         newest {CLUSTER}, and move a data directory of another cluster away"
    ))
}

fn read_given(path: &Path) -> Result<Secrets> {
    let path = path.canonicalize().during(format_args!("read --restore-keys {}", path.display()))?;
    let directory = DataDir::unlocked(path.parent().unwrap_or(&path), Role::Server)?;
    let secrets = directory.read_json::<Secrets>(&path.file_name().unwrap_or_default().to_string_lossy())?;
    secrets.filter(|it| !it.has_external_store).ok_or_else(|| mismatch("the keys are for an external store"))
}

impl Held {
    pub(super) fn collect(data: &DataDir, given: Option<&Path>, token: Result<Option<Token>>) -> Result<Held> {
        let given = given.map(read_given).transpose()?;
        let present = match data.read_json::<Secrets>(CLUSTER) {
            // A damaged file is kept aside.
            Err(_) if given.is_some() || matches!(token, Ok(Some(_))) => None,
            present => present?,
        };
        let newest = match (present.clone(), given) {
            (only, None) | (None, only) => only,
            (Some(present), Some(given)) if present.follows(&given) => Some(present),
            (Some(present), Some(given)) if given.follows(&present) => Some(given),
            _ => {
                return Err(
                    data.error("has other keys than --restore-keys, so nothing was changed; move it away first")
                );
            }
        };
        let token = match token {
            // The configuration may name a file that is lost.
            Err(error) if newest.is_some() => {
                tracing::warn!(%error, "restoring without the configured token");
                None
            }
            token => token?,
        };
        let tokens: Vec<_> = token.into_iter().chain(key_files::stored_token(data, Role::Server)?).collect();
        if newest.is_none() && tokens.is_empty() {
            return Err(data.error(format_args!(
                "has no {CLUSTER}; give --token-file the servers' token, or name a copy with --restore-keys"
            )));
        }
        Ok(Held { present, newest, tokens })
    }

    pub(super) fn has_keys(&self) -> bool {
        self.newest.is_some()
    }

    /// Without keys, takes the first that a token opens. `record` is the backup's own.
    pub(super) fn open(self, record: &[u8], later: &Later) -> Result<Keys> {
        let Held { present, newest, tokens } = self;
        let mut records = [record].into_iter().chain(later.records());
        match newest.or_else(|| records.find_map(|record| unseal(record, &tokens))) {
            Some(newest) => Ok(Keys { present, newest, tokens }),
            None if record.is_empty() && later.own.is_empty() => Err(Error::permanent(format_args!(
                "the backup holds no keys, so nothing was changed; name a copy of {CLUSTER} with --restore-keys"
            ))),
            None => Err(mismatch("the token does not decrypt the backup's keys (a rotation may have replaced it)")),
        }
    }
}

impl Keys {
    fn unseal(&self, record: &[u8]) -> Option<Secrets> {
        unseal(record, &[self.newest.token()]).or_else(|| unseal(record, &self.tokens))
    }

    fn advance(&mut self, record: &[u8]) {
        if let Some(stored) = self.unseal(record).filter(|it| it.follows(&self.newest) && !self.newest.follows(it)) {
            self.newest = stored;
        }
    }

    /// A record that no token opens is harmless if its token has been rotated since.
    fn lacks_token_of(&self, record: &[u8]) -> bool {
        self.unseal(record).is_none() && generation(record) > self.newest.history.server_token_since
    }

    fn check_later(&self, later: &Later) -> Result<()> {
        if self.lacks_token_of(&later.own) {
            return Err(Error::permanent(
                "the servers' token was rotated after that point, so nothing was changed; give --token-file the newest one, or \
                 see docs/cluster/archive.md#rotations",
            ));
        }
        for (timeline, _) in later.successors.iter().filter(|(_, record)| self.lacks_token_of(record)) {
            let advice = "to keep its rotations, restore again with the newest token";
            tracing::warn!(timeline, "a later timeline has keys that the token does not decrypt; {advice}");
        }
        Ok(())
    }

    /// The earliest place that has the chosen keys. `timeline` is the restored point's.
    pub(super) fn origin(&self, stored: &[Vec<u8>], later: &Later, timeline: Option<&str>) -> String {
        let has_them = |record: &Vec<u8>| self.unseal(record).is_some_and(|keys| keys == self.newest);
        let own = timeline.unwrap_or("the backup");
        if stored.first().is_some_and(has_them) {
            format!("the restored point of {own}")
        } else if has_them(&later.own) {
            format!("the end of {own}")
        } else if let Some((name, _)) = later.successors.iter().rfind(|(_, record)| has_them(record)) {
            format!("the end of {name}, which follows {own}")
        } else {
            format!("the data directory's {CLUSTER} or --restore-keys")
        }
    }

    /// The keys of the store that tell whose a backup is: that of rotations, [`WITH_CA`], and the Secrets of the tokens. The names of
    /// those still tell if the operator encrypts ConfigMaps. `prefix` is the apiserver's.
    pub(super) fn wanted(&self, prefix: &str) -> Vec<String> {
        let current = [self.newest.token(), self.newest.agent_token()].map(|token| token.bootstrap());
        let ids = current.iter().chain(&self.newest.history.token_ids).filter_map(|token| token.split('.').next());
        let tokens = ids.map(|id| format!("secrets/kube-system/bootstrap-token-{id}"));
        let objects = WITH_CA.iter().map(|name| format!("configmaps/{name}")).chain(tokens);
        let keys = objects.map(|key| format!("/{}/{key}", prefix.trim_matches('/')).replace("//", "/"));
        [rotation::KEYS.to_owned()].into_iter().chain(keys).collect()
    }

    pub(super) fn fit(&mut self, data: &DataDir, stored: &[Vec<u8>], later: &Later) -> Result<()> {
        let [record, info, root_ca, tokens @ ..] = stored else { return Err(mismatch("the backup cannot be read")) };
        [&record[..]].into_iter().chain(later.records()).for_each(|record| self.advance(record));
        if self.unseal(record).is_some_and(|stored| !self.newest.follows(&stored)) {
            return Err(mismatch("the backup has keys of another cluster, or of other rotations"));
        } else if self.lacks_token_of(record) {
            return Err(mismatch("the backup has keys under a newer token, or another cluster's"));
        } else if self.newest.has_external_store {
            return Err(mismatch("the keys are for an external store"));
        }
        let decode = |value: &Vec<u8>| {
            [Form::Json, Form::Protobuf]
                .into_iter()
                .find_map(|form| body::decode(value, form, None, Unknown::Ignore).ok())
        };
        match decode(info).or_else(|| decode(root_ca)) {
            Some(body) if objects::is_ours(ConfigMap::from_ref(&body.object), &self.newest) => {}
            Some(_) => return Err(mismatch("the backup is of another cluster")),
            None if tokens.iter().any(|secret| !secret.is_empty()) => {}
            None => {
                return Err(mismatch(
                    "the backup is from before this cluster was ready, or has no CA and no token of it below the apiserver's --etcd-prefix",
                ));
            }
        }
        self.check_later(later)?;
        self.check_files(data)
    }

    /// Fails if the next start would.
    fn check_files(&self, data: &DataDir) -> Result<()> {
        for ca in Ca::ALL {
            let check = |secrets: &Secrets| data.check_copy(&format!("pki/{}.key", ca.name()), &secrets.pair(ca).key);
            check(&self.newest).or_else(|error| check(self.present.as_ref().ok_or(error)?))?;
        }
        let check = |secrets: &Secrets| data.check_copy("pki/sa.key", secrets.account_keys.signing());
        check(&self.newest).or_else(|error| check(self.present.as_ref().ok_or(error)?))?;
        key_files::check(data, &self.newest, self.newest.encryption.is_enabled())
    }

    pub(super) fn install(&self, data: &DataDir) -> Result<()> {
        if self.present.is_none() && data.has(CLUSTER)? {
            let damaged = std::fs::read(data.file(CLUSTER)).during(format_args!("read {CLUSTER}"))?;
            keep_aside(&data.file(CLUSTER), &String::from_utf8_lossy(&damaged), PRIVATE)?;
        }
        rotation::save(data, self.present.as_ref().unwrap_or(&self.newest), &self.newest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rotation::Record;

    fn sealed(secrets: &Secrets) -> Vec<u8> {
        Record::keys_entry(secrets).unwrap().value.to_vec()
    }

    fn restore(data: &DataDir, held: Held, stored: &[Vec<u8>], later: &Later) -> Result<()> {
        let mut keys = held.open(&stored[0], later)?;
        keys.fit(data, stored, later).and_then(|()| keys.install(data))
    }

    /// As 0.3.0 has written it.
    fn backup(secrets: &Secrets) -> Stored {
        let info = serde_json::json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"ca.crt": secrets.ca()}});
        vec![
            if secrets.generation == 0 { Vec::new() } else { sealed(secrets) },
            info.to_string().into_bytes(),
            Vec::new(),
        ]
    }

    #[test]
    fn a_token_alone_restores_a_point_and_undoes_no_later_rotation() {
        let [first, other] = [(); 2].map(|()| Secrets::generate("10.42.0.0/16".into(), "10.43.0.0/16".into()).unwrap());
        let old = first.with_new_encryption_key().unwrap();
        let new_cas = old.with_new_cas().unwrap().next_step().unwrap().without_old_cas().unwrap();
        let new = new_cas.with_new_tokens(None, None).unwrap().next_step().unwrap();
        let same_token = Secrets { token_secret: old.token_secret.clone(), generation: 99, ..other.clone() };
        // Whose token is given; the keys at the point, at its timeline's end and in another timeline; and the result.
        let cases = [
            (&old, &old, None, None, Ok(&old)),
            (&first, &first, Some(&first), None, Ok(&first)),
            (&old, &old, Some(&new_cas), Some(&same_token), Ok(&new_cas)),
            (&new, &old, Some(&new), Some(&other), Ok(&new)),
            (&new, &old, Some(&new_cas), Some(&new), Ok(&new)),
            (&old, &old, Some(&new), None, Err("rotated after that point")),
            (&new, &old, None, None, Err("does not decrypt")),
            (&other, &first, None, Some(&other), Err("is of another cluster")),
            (&first, &first, None, None, Err("holds no keys")),
        ];
        for (case, (holder, point, own, another, expected)) in cases.into_iter().enumerate() {
            let temporary = tempfile::TempDir::new().unwrap();
            let data = DataDir::open(temporary.path(), Role::Server).unwrap();
            let successors = Vec::from_iter(another.map(|keys| ("next".to_owned(), sealed(keys))));
            let later = Later { own: own.map(sealed).unwrap_or_default(), successors };
            let held = Held::collect(&data, None, Ok(Some(holder.token()))).unwrap();
            match (restore(&data, held, &backup(point), &later), expected) {
                (result, Ok(_)) => result.unwrap(),
                (result, Err(text)) => assert!(result.unwrap_err().to_string().contains(text), "{case}"),
            }
            assert!(data.read_json::<Secrets>(CLUSTER).unwrap().as_ref() == expected.ok(), "{case}");
        }
    }

    #[test]
    fn the_timeline_of_the_chosen_keys_is_named() {
        let mut all = vec![Secrets::generate("10.42.0.0/16".into(), "10.43.0.0/16".into()).unwrap()];
        (0..3).for_each(|index| all.push(all[index].with_new_encryption_key().unwrap()));
        let later = Later { own: sealed(&all[1]), successors: vec![("b".into(), sealed(&all[2]))] };
        let origins = ["the restored point of a", "the end of a", "the end of b, which", "the data directory's"];
        for (newest, expected) in all.iter().cloned().zip(origins) {
            let origin =
                Keys { present: None, newest, tokens: Vec::new() }.origin(&[sealed(&all[0])], &later, Some("a"));
            assert!(origin.starts_with(expected), "{origin}");
        }
    }

    #[test]
    fn a_token_replaces_a_damaged_file_of_keys() {
        let first = Secrets::generate("10.42.0.0/16".into(), "10.43.0.0/16".into()).unwrap();
        let (secrets, temporary) = (first.with_new_encryption_key().unwrap(), tempfile::TempDir::new().unwrap());
        let data = DataDir::open(temporary.path(), Role::Server).unwrap();
        data.write(CLUSTER, "damaged").unwrap();
        let held = Held::collect(&data, None, Ok(Some(secrets.token()))).unwrap();
        restore(&data, held, &backup(&secrets), &Later::default()).unwrap();
        assert!(data.read_json::<Secrets>(CLUSTER).unwrap() == Some(secrets));
        assert_eq!(std::fs::read(data.file("cluster.json.old-1")).unwrap(), b"damaged");
    }

    #[test]
    fn a_backup_without_cluster_info_needs_another_sign_of_this_cluster() {
        let [ours, other] = [(); 2].map(|()| Secrets::generate("10.42.0.0/16".into(), "10.43.0.0/16".into()).unwrap());
        let temporary = tempfile::TempDir::new().unwrap();
        let data = DataDir::open(temporary.path(), Role::Server).unwrap();
        let [our_ca, other_ca] = [&ours, &other].map(|secrets| backup(secrets).remove(1));
        let (none, encrypted, mut keys) =
            (Vec::new(), b"k8s:enc:".to_vec(), Keys { present: None, newest: ours, tokens: Vec::new() });
        for (root_ca, token, fits) in [
            (&none, &none, false),
            (&our_ca, &none, true),
            (&other_ca, &encrypted, false),
            (&encrypted, &encrypted, true),
            (&encrypted, &none, false),
        ] {
            assert_eq!(
                keys.fit(&data, &[&none, &none, root_ca, token].map(Vec::clone), &Later::default()).is_ok(),
                fits
            );
        }
    }

    #[test]
    fn a_restore_ends_with_the_newest_keys_or_is_refused() {
        let [first, other] = [(); 2].map(|()| Secrets::generate("10.42.0.0/16".into(), "10.43.0.0/16".into()).unwrap());
        let [old, diverged] = [(); 2].map(|()| first.with_new_encryption_key().unwrap());
        let new = old.with_new_tokens(None, None).unwrap().with_new_encryption_key().unwrap();
        // The token files, cluster.json, --restore-keys, the backup, and the result.
        let cases = [
            (Some(&new), Some(&new), &old, &new, Ok(&new)),
            (Some(&new), Some(&old), &old, &new, Ok(&new)),
            (Some(&old), Some(&old), &new, &old, Ok(&new)),
            (None, None, &first, &old, Ok(&old)),
            (Some(&new), Some(&old), &old, &old, Err("may be the last copy")),
            (None, None, &old, &new, Err("under a newer token")),
            (None, None, &old, &diverged, Err("other rotations")),
            (None, None, &old, &other, Err("is of another cluster")),
            (Some(&other), Some(&other), &old, &old, Err("move it away")),
        ];
        for (case, (files, present, given, saved, expected)) in cases.into_iter().enumerate() {
            let temporary = tempfile::TempDir::new().unwrap();
            let data = DataDir::open(temporary.path(), Role::Server).unwrap();
            if let Some((files, present)) = files.zip(present) {
                key_files::write(&data, files, true).unwrap();
                data.write_json(CLUSTER, present).unwrap();
            }
            data.write_json("given", given).unwrap();
            let result = Held::collect(&data, Some(&data.file("given")), Ok(None))
                .and_then(|held| restore(&data, held, &backup(saved), &Later::default()));
            match expected {
                Ok(_) => result.unwrap(),
                Err(text) => assert!(result.unwrap_err().to_string().contains(text), "{case}"),
            }
            assert!(data.read_json::<Secrets>(CLUSTER).unwrap().as_ref() == expected.ok().or(present), "{case}");
        }
    }
}
