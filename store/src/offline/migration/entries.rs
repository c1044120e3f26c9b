//! Converts the entries of etcd's log into ours, one for one.
//!
//! The result depends only on the entry, on the members, users and roles before it, and on settings that are equal across a cluster.
//! So two members whose logs agreed under etcd have logs that agree here. An entry that etcd may have applied differently is an
//! error.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use fairlead_etcdfile::raftpb::{self, ConfChange, Entry};
use fairlead_proto::served::etcdserverpb as pb;
use prost::Message;
use prost::encoding::{DecodeContext, decode_key, skip_field};
use serde::{Deserialize, Serialize};

use super::Error;
use super::backend::Backend;
use super::buckets::Member;
use super::doubts::Doubts;
use super::roster::{Roster, parse_json};
use crate::raft::seed;
use crate::state::apply::Proposal;
use crate::state::command::{BatchId, Command};
use crate::state::{auth, lease};
use crate::storage::engine::Engine;

/// No member has the id 0, so none waits for the results.
const NO_PROPOSER: BatchId = BatchId { member: 0, boot: 0, batch: 0 };

/// The fields of `InternalRaftRequest` that change users or roles.
const AUTH_FIELDS: [u32; 11] = [1000, 1011, 1100, 1101, 1103, 1104, 1105, 1200, 1201, 1203, 1204];

const ALARM_FIELD: u32 = 10;

/// Its other fields, up to etcd 3.8.
const OTHER_FIELDS: [u32; 22] =
    [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 100, 1012, 1013, 1102, 1106, 1107, 1202, 1300, 1301, 1302, 9900];

/// etcd's `InternalRaftRequest`, without the requests of auth and those that have no effect here: reads, lease checkpoints and
/// etcd's own cluster version.
#[derive(Message)]
struct Request {
    #[prost(message, optional, tag = "100")]
    header: Option<Header>,
    #[prost(message, optional, tag = "4")]
    put: Option<pb::PutRequest>,
    #[prost(message, optional, tag = "5")]
    delete_range: Option<pb::DeleteRangeRequest>,
    /// Encoded, because it may be nested more deeply than prost allows.
    #[prost(bytes = "bytes", optional, tag = "6")]
    txn: Option<Bytes>,
    #[prost(message, optional, tag = "7")]
    compaction: Option<pb::CompactionRequest>,
    #[prost(message, optional, tag = "8")]
    lease_grant: Option<pb::LeaseGrantRequest>,
    #[prost(message, optional, tag = "9")]
    lease_revoke: Option<pb::LeaseRevokeRequest>,
    #[prost(message, optional, tag = "10")]
    alarm: Option<pb::AlarmRequest>,
    #[prost(message, optional, tag = "1301")]
    publication: Option<Publication>,
}

#[derive(Message)]
struct Header {
    #[prost(string, tag = "2")]
    user: String,
    #[prost(uint64, tag = "3")]
    auth_revision: u64,
}

#[derive(Message)]
struct Publication {
    #[prost(uint64, tag = "1")]
    member: u64,
    #[prost(message, optional, tag = "2")]
    attributes: Option<Attributes>,
}

#[derive(Message)]
struct Attributes {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, repeated, tag = "2")]
    client_urls: Vec<String>,
}

/// A request of the v2 API, by which members up to 3.5 also publish their attributes. Any other request decodes without a method.
#[derive(Message)]
struct V2Request {
    #[prost(bytes = "bytes", tag = "2")]
    method: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    path: Bytes,
    #[prost(bytes = "bytes", tag = "4")]
    value: Bytes,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Converter {
    /// The members after the last entry.
    pub(super) roster: Roster,
    pub(super) learners_max: usize,
    /// etcd raises a shorter TTL to this when it applies a grant; we do so before we propose it.
    pub(super) ttl_min: i64,
    #[serde(skip)]
    auth: auth::EtcdLog,
    #[serde(default)]
    pub(super) doubts: Doubts,
    /// etcd's cluster version after the last entry.
    pub(super) cluster_version: String,
    /// Whether etcd 3.5 or later has written the database. In a cluster of version 3.4, it applies entries by its own rules.
    pub(super) is_from_3_5_on: bool,
    /// The first converted entry that adds a second learner, which etcd has accepted or not by its `--max-learners`.
    doubtful: Option<u64>,
}

impl Converter {
    /// Without members, users or roles.
    pub(super) fn new(is_from_3_5_on: bool, is_from_3_6_on: bool, election_timeout: Duration) -> Converter {
        // From 3.6 on the limit is a flag, and the members come from the database.
        let learners_max = if is_from_3_6_on { usize::MAX } else { 1 };
        Converter { learners_max, ttl_min: lease::ttl_min(election_timeout), is_from_3_5_on, ..Converter::default() }
    }

    /// For the entries after `backend`, once the members, users and roles have been set.
    pub(super) fn for_database(backend: &mut Backend, election_timeout: Duration) -> Result<Converter, Error> {
        let cluster_version = String::from_utf8_lossy(&backend.cluster_version()?).into_owned();
        Ok(Converter {
            cluster_version,
            ..Converter::new(backend.term > 0, backend.is_from_3_6_on(), election_timeout)
        })
    }

    /// Continues from the users, roles, alarms and leases in `engine`, which has the effects of all entries so far.
    pub(super) fn load(&mut self, engine: &Arc<dyn Engine>) -> Result<(), Error> {
        self.auth = auth::EtcdLog::load(&*engine.snapshot()).map_err(Error::Invalid)?;
        self.doubts.rebase(engine)
    }

    /// Whether `entry` raises or clears an alarm.
    pub(super) fn changes_alarms(entry: &Entry) -> bool {
        let is_alarm = |field| field == ALARM_FIELD;
        if entry.kind != raftpb::ENTRY_NORMAL || !matches!(find_field(&entry.data, &is_alarm), Ok(Some(_))) {
            return false;
        }
        let alarm = Request::decode(entry.data.clone()).ok().and_then(|request| request.alarm);
        alarm.is_some_and(|alarm| alarm.action() != pb::alarm_request::AlarmAction::Get)
    }

    /// Whether `entry` may change the members, users or roles, and with them how later entries are converted.
    pub(super) fn reconfigures(entry: &Entry) -> bool {
        let is_auth = |field| AUTH_FIELDS.contains(&field);
        entry.kind != raftpb::ENTRY_NORMAL || !matches!(find_field(&entry.data, &is_auth), Ok(None))
    }

    /// Like [`Converter::convert`], for an earlier entry. Neither it nor one since may reconfigure, or be during an alarm.
    pub(super) fn convert_earlier(&self, entry: &Entry) -> Result<Bytes, Error> {
        // On a converter of its own, because later publications have replaced this entry's.
        let request = Converter::default().request(entry)?;
        let Some(write) = request.map(|it| self.write(it)).transpose().map_err(invalid(entry))?.flatten() else {
            return Ok(seed::blank_entry());
        };
        // The leases and the revisions of that time are not known.
        Doubts::default().check(&write.access(&self.auth), &write.command).map_err(invalid(entry))?;
        Ok(payload(write.into()))
    }

    /// Follows an entry whose effect is in the database already. A learner among the database's members, `stored`, was
    /// accepted whatever the limit.
    pub(super) fn skip(&mut self, entry: &Entry, stored: &Roster) -> Result<(), Error> {
        if entry.kind == raftpb::ENTRY_NORMAL {
            return self.request(entry).map(drop);
        }
        let change = conf_change(entry)?;
        let learners_max = if stored.has_known(change.member) { usize::MAX } else { self.learners_max };
        self.roster.change(&change, learners_max).map(drop).map_err(invalid(entry))
    }

    /// Fails if the members may not be etcd's. No file shows the flag that etcd had, and members that differ could split the cluster.
    pub(super) fn require_certain_members(&self) -> Result<(), Error> {
        self.doubtful.map_or(Ok(()), |index| {
            let problem = "adds a second learner, which etcd accepts or rejects by its --max-learners";
            Err(Error::Invalid(format!("entry {index} of etcd's log {problem}")))
        })
    }

    /// The payload of our entry at the same position.
    pub(super) fn convert(&mut self, entry: &Entry) -> Result<Bytes, Error> {
        if entry.kind != raftpb::ENTRY_NORMAL {
            let learners = |roster: &Roster| roster.members.values().filter(|it| it.is_learner).count();
            let before = learners(&self.roster);
            if !self.roster.change(&conf_change(entry)?, self.learners_max).map_err(invalid(entry))? {
                return Ok(seed::blank_entry());
            }
            if learners(&self.roster) > before.max(1) {
                self.doubtful.get_or_insert(entry.index);
            }
            return seed::membership_entry(self.roster.nodes()).map_err(invalid(entry));
        }
        let Some(request) = self.request(entry)? else { return Ok(seed::blank_entry()) };
        let is_3_4 = !self.is_from_3_5_on && self.cluster_version.starts_with("3.4.");
        let proposal = match auth::Change::from_etcd(entry.data.clone(), is_3_4).map_err(invalid(entry))? {
            Some(change) => self.follow_change(change),
            None => match self.write(request).map_err(invalid(entry))? {
                Some(write) => self.follow_write(write),
                None => return Ok(seed::blank_entry()),
            },
        };
        proposal.map(payload).map_err(invalid(entry))
    }

    fn follow_change(&mut self, change: auth::Change) -> Result<Proposal, auth::Undecidable> {
        self.doubts.check_administration(&self.auth.access(change.identity()))?;
        self.auth.change(change).map(Proposal::Auth)
    }

    fn follow_write(&mut self, write: Write) -> Result<Proposal, auth::Undecidable> {
        let access = write.access(&self.auth);
        self.doubts.check(&access, &write.command)?;
        self.doubts.note(&write.command, access.command(&write.command).is_ok());
        Ok(write.into())
    }

    /// The entry's request, unless it is of the v2 API. Notes published attributes and the cluster version.
    fn request(&mut self, entry: &Entry) -> Result<Option<Request>, Error> {
        let v2 = V2Request::decode(entry.data.clone()).map_err(invalid(entry))?;
        if !v2.method.is_empty() {
            let path = String::from_utf8_lossy(&v2.path);
            let id = path.strip_circumfix("/0/members/", "/attributes");
            if let Some(id) = id.and_then(|id| u64::from_str_radix(id, 16).ok()) {
                self.roster.publish(Member { id, ..parse_json(&v2.value).map_err(invalid(entry))? });
            }
            if path == "/0/version" {
                self.cluster_version = String::from_utf8_lossy(&v2.value).into_owned();
            }
            self.roster.v2_keys.apply(entry.index, entry.data.clone()).map_err(invalid(entry))?;
            return Ok(None);
        }
        let is_unknown = |field| !OTHER_FIELDS.contains(&field) && !AUTH_FIELDS.contains(&field);
        if let Some(field) = find_field(&entry.data, &is_unknown).map_err(invalid(entry))? {
            return Err(invalid(entry)(format!("it has a request that this binary does not know (field {field})")));
        }
        let mut request = Request::decode(entry.data.clone()).map_err(invalid(entry))?;
        if let Some(Publication { member: id, attributes }) = request.publication.take() {
            let Attributes { name, client_urls } = attributes.unwrap_or_default();
            self.roster.publish(Member { id, name, client_urls, ..Member::default() });
        }
        Ok(Some(request))
    }

    fn write(&self, request: Request) -> Result<Option<Write>, Box<dyn std::error::Error>> {
        let Request { header, put, delete_range, txn, compaction, lease_grant, lease_revoke, alarm, .. } = request;
        let grant = lease_grant.filter(|grant| grant.id != 0 && grant.ttl <= lease::TTL_MAX);
        let grant = grant.map(|grant| pb::LeaseGrantRequest { ttl: grant.ttl.max(self.ttl_min), ..grant });
        let alarm = alarm.filter(|alarm| alarm.alarm() != pb::AlarmType::None);
        // etcd checks no permission when it applies these.
        let unchecked = [compaction.map(Command::Compact), grant.map(Command::LeaseGrant), alarm.map(Command::Alarm)];
        let checked = [
            put.map(Command::Put),
            delete_range.map(Command::DeleteRange),
            txn.map(crate::state::command::txn::decode).transpose()?.map(Command::Txn),
            lease_revoke.map(Command::LeaseRevoke),
        ];
        let Header { user, auth_revision } = header.unwrap_or_default();
        let Some(command) = checked.into_iter().flatten().next() else {
            let command = unchecked.into_iter().flatten().next();
            return Ok(command.map(|command| Write { user: String::new(), revision: 0, command }));
        };
        Ok(Some(Write { user, revision: self.auth.revision_for(auth_revision), command }))
    }
}

/// A command, and the user and auth revision under which we apply it.
struct Write {
    user: String,
    revision: u64,
    command: Command,
}

impl Write {
    fn access(&self, log: &auth::EtcdLog) -> auth::Access {
        log.access(
            (self.revision != 0).then(|| auth::Identity { name: self.user.clone().into(), revision: self.revision }),
        )
    }
}

impl From<Write> for Proposal {
    fn from(write: Write) -> Proposal {
        Proposal::on_behalf(write.user, write.revision, write.command)
    }
}

fn payload(proposal: Proposal) -> Bytes {
    let mut payload = BytesMut::new();
    crate::state::command::encode_header(NO_PROPOSER, 1, &mut payload);
    proposal.encode(&mut payload);
    payload.freeze()
}

/// The number of the first field of an encoded message that is `wanted`.
fn find_field(mut message: &[u8], wanted: &dyn Fn(u32) -> bool) -> Result<Option<u32>, prost::DecodeError> {
    while !message.is_empty() {
        let (field, wire_type) = decode_key(&mut message)?;
        if wanted(field) {
            return Ok(Some(field));
        }
        skip_field(wire_type, field, &mut message, DecodeContext::default())?;
    }
    Ok(None)
}

fn conf_change(entry: &Entry) -> Result<ConfChange, Error> {
    if entry.kind != raftpb::ENTRY_CONF_CHANGE {
        return Err(invalid(entry)(format!("it has the unknown type {}", entry.kind)));
    }
    ConfChange::decode(entry.data.clone()).map_err(invalid(entry))
}

fn invalid<E: std::fmt::Display>(entry: &Entry) -> impl FnOnce(E) -> Error + use<E> {
    let index = entry.index;
    move |error| Error::Invalid(format!("entry {index} of etcd's log cannot be converted: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn convert(data: Vec<u8>) -> Result<Option<Proposal>, Error> {
        let mut converter = Converter { learners_max: 1, ttl_min: 2, ..Converter::default() };
        let mut payload = converter.convert(&Entry { kind: 0, term: 1, index: 9, data: data.into() })?;
        Ok(crate::state::command::decode_header(&mut payload).ok().map(|_| Proposal::decode(&mut payload).unwrap()))
    }

    #[test]
    fn a_second_learner_is_rejected_before_3_6_and_doubtful_from_then_on() {
        for is_from_3_6_on in [false, true] {
            let mut converter = Converter::new(true, is_from_3_6_on, Duration::from_secs(1));
            for member in [1, 2] {
                converter.require_certain_members().unwrap();
                let context = format!(r#"{{"id":{member},"peerURLs":["http://m{member}:1"],"isLearner":true}}"#).into();
                // `ConfChangeAddLearnerNode`
                let data = ConfChange { kind: 3, member, context }.encode_to_vec().into();
                converter.convert(&Entry { kind: raftpb::ENTRY_CONF_CHANGE, term: 1, index: member, data }).unwrap();
            }
            assert_eq!(converter.require_certain_members().is_err(), is_from_3_6_on);
        }
    }

    #[test]
    fn grants_get_the_ttl_that_etcd_gives_them() {
        let grant = |ttl| pb::LeaseGrantRequest { id: 5, ttl };
        let converted = |ttl| convert(Request { lease_grant: Some(grant(ttl)), ..Default::default() }.encode_to_vec());
        assert_eq!(converted(1).unwrap(), Some(Proposal::Command(Command::LeaseGrant(grant(2)))));
        assert_eq!(converted(lease::TTL_MAX + 1).unwrap(), None);
    }

    #[test]
    fn writes_keep_their_user_and_other_entries_are_blank_or_errors() {
        let put = pb::PutRequest { key: "k".into(), ..Default::default() };
        let header = Some(Header { user: "u".into(), auth_revision: 3 });
        let request = Request { header, put: Some(put.clone()), ..Default::default() }.encode_to_vec();
        assert_eq!(convert(request.clone()).unwrap(), Some(Proposal::on_behalf("u".into(), 3, Command::Put(put))));
        // Its value has the field number of a put.
        let v2 = V2Request { method: "PUT".into(), path: "/1/k".into(), value: "\n\x01k".into() };
        assert_eq!((convert(v2.encode_to_vec()).unwrap(), convert(Vec::new()).unwrap()), (None, None));
        assert!(convert(request[..request.len() - 1].to_vec()).unwrap_err().to_string().contains("entry 9"));
    }
}
