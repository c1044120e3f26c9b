//! Compares a converted state with the newest records of etcd's database, in a time that does not depend on their sizes.
//!
//! A write that was applied differently shifts all later revisions, so the last one stands for those before it.

use std::time::Duration;

use bytes::Bytes;
use fairlead_proto::etcd::mvccpb::KeyValue;
use fairlead_proto::served::etcdserverpb as pb;
use prost::Message;

use crate::offline::migration::backend::Backend;
use crate::offline::migration::buckets::{self, ours};
use crate::offline::migration::directory::failed;
use crate::offline::migration::entries::Converter;
use crate::offline::migration::roster::Roster;
use crate::offline::migration::{Error, Replica};
use crate::storage::engine::Family;

/// The newest change after the compact revision.
struct Change {
    revision: i64,
    key: Bytes,
    /// A delete has none.
    record: Option<Bytes>,
}

/// What etcd's database says at one moment.
pub(super) struct Tip {
    pub(super) index: u64,
    compact_revision: i64,
    last: Option<Change>,
    auth_revision: Option<Bytes>,
    /// By name, in their normal form.
    roles: Vec<Vec<u8>>,
    /// Only from etcd 3.6 on are these reliable.
    members: Option<Roster>,
    converter: Converter,
}

impl Tip {
    pub(super) fn read(backend: &mut Backend, election_timeout: Duration) -> Result<Tip, Error> {
        let (index, compact_revision) = (backend.consistent_index, backend.compact_revision);
        let mut last = None;
        for row in backend.versions_from(&[u8::MAX])? {
            let (row, record) = row?;
            let parsed = buckets::parse_revision_key(&row).zip(KeyValue::decode(record.clone()).ok());
            let ((at, is_delete), version) = parsed.ok_or_else(|| Error::malformed(buckets::KEY, &row))?;
            let change = Change { revision: at.main, key: version.key, record: (!is_delete).then_some(record) };
            last = (at.main > compact_revision).then_some(change);
        }
        let mut auth_revision = None;
        backend.scan(buckets::AUTH, |key, value| {
            if key == buckets::AUTH_REVISION {
                auth_revision = Some(value);
            }
            Ok(())
        })?;
        let mut roles = Vec::new();
        backend.scan(buckets::AUTH_ROLES, |name, record| {
            roles.push(buckets::normal_role(&record).map_err(|_| Error::malformed(buckets::AUTH_ROLES, &name))?);
            Ok(())
        })?;
        let members = backend.is_from_3_6_on().then(|| Roster::from_backend(backend)).transpose()?;
        let converter = Converter::for_database(backend, election_timeout)?;
        Ok(Tip { index, compact_revision, last, auth_revision, roles, members, converter })
    }

    /// `replica` must have applied the entry at `self.index`.
    pub(super) fn check(&self, replica: &Replica) -> Result<(), Error> {
        let rules = |it: &Converter| (it.is_from_3_5_on, it.learners_max, it.ttl_min);
        if rules(&self.converter) != rules(&replica.converter) {
            return Err(Error::Invalid("etcd's version or its election timeout has changed".to_owned()));
        }
        replica.converter.require_certain_members()?;
        let Some(what) = self.difference(replica)? else { return Ok(()) };
        Err(Error::Invalid(format!(
            "{what} of etcd's database at entry {} is not that of the converted state",
            self.index
        )))
    }

    fn difference(&self, replica: &Replica) -> Result<Option<&'static str>, Error> {
        let revision = self.last.as_ref().map_or(self.compact_revision, |last| last.revision).max(1);
        let is_level = replica.applied().index == self.index;
        if revision > replica.revision() || (is_level && revision != replica.revision()) {
            return Ok(Some("the revision"));
        }
        // Before 3.5, a compaction does not advance the database's index.
        if is_level && self.compact_revision < replica.compact_revision() {
            return Ok(Some("the compact revision"));
        }
        if let Some(last) = self.last.as_ref().filter(|last| last.revision >= replica.compact_revision()) {
            let request = pb::RangeRequest { key: last.key.clone(), revision: last.revision, ..Default::default() };
            if replica.range(&request).map_err(failed)?.kvs.first().map(|kv| &kv.0) != last.record.as_ref() {
                return Ok(Some("the last write"));
            }
        }
        if replica.provenance.reconfigured > self.index {
            return Ok(None);
        }
        let number = |record: Option<&[u8]>| record.and_then(|it| it.try_into().ok()).map_or(1, u64::from_be_bytes);
        let own = replica.engine.get(Family::Meta, ours::AUTH_REVISION)?;
        if number(own.as_deref()).max(1) != number(self.auth_revision.as_deref()).max(1) {
            return Ok(Some("the auth revision"));
        }
        let roles = replica.roles().map_err(failed)?.into_iter().map(|it| buckets::normal_role(&it.encode_to_vec()));
        if roles.collect::<Result<Vec<_>, _>>().map_err(failed)? != self.roles {
            return Ok(Some("a role"));
        }
        let differs = self.members.as_ref().is_some_and(|it| it.nodes() != replica.converter.roster.nodes());
        Ok(differs.then_some("the member list"))
    }
}
