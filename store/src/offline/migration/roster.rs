//! etcd's members at some position of its log, and the rules by which its configuration changes take effect.
//!
//! Up to 3.5 the v2 store in a `.snap` file is the authority: the database can list members that a restore has replaced.

use std::collections::{BTreeMap, BTreeSet};

use fairlead_etcdfile::raftpb::ConfChange;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use super::Error;
use super::backend::Backend;
use super::buckets::{self, Member};
use super::v2_keys::{self, V2Keys};
use crate::raft::seed;

const ADD_VOTER: i32 = 0;
const REMOVE: i32 = 1;
const UPDATE: i32 = 2;
const ADD_LEARNER: i32 = 3;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Roster {
    pub(super) members: BTreeMap<u64, Member>,
    pub(super) removed: BTreeSet<u64>,
    /// A state that was converted ahead without this is converted again.
    pub(super) v2_keys: V2Keys,
}

#[derive(Deserialize)]
struct V2Store {
    #[serde(rename = "Root")]
    root: V2Node<V2Top>,
}

#[derive(Default, Deserialize)]
struct V2Node<C> {
    #[serde(rename = "Value", default)]
    value: String,
    #[serde(rename = "Children")]
    children: Option<C>,
}

#[derive(Deserialize)]
struct V2Top {
    #[serde(rename = "0")]
    cluster: Option<V2Node<V2Cluster>>,
    #[serde(rename = "1")]
    keys: Option<v2_keys::Node>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct V2Cluster {
    members: V2Directory<V2Directory<V2Node<IgnoredAny>>>,
    removed_members: V2Directory<IgnoredAny>,
}

type V2Directory<T> = V2Node<BTreeMap<String, T>>;

#[derive(Deserialize)]
struct ConfState {
    learners: Option<Vec<u64>>,
}

#[derive(Deserialize)]
struct Promotion {
    #[serde(rename = "isPromote", default)]
    is_promote: bool,
}

fn parse_id(text: &[u8]) -> Result<u64, Error> {
    let id = std::str::from_utf8(text).ok().and_then(|text| u64::from_str_radix(text, 16).ok());
    id.ok_or_else(|| Error::Invalid(format!("\"{}\" is not a member id", text.escape_ascii())))
}

pub(super) fn parse_json<'a, T: Deserialize<'a>>(json: &'a [u8]) -> Result<T, Error> {
    serde_json::from_slice(json)
        .map_err(|error| Error::Invalid(format!("a record of the members is malformed: {error}")))
}

impl Roster {
    pub(super) fn from_backend(backend: &mut Backend) -> Result<Roster, Error> {
        let mut roster = Roster::default();
        backend.scan(buckets::MEMBERS, |id, json| {
            let id = parse_id(&id)?;
            roster.members.insert(id, Member { id, ..parse_json(&json)? });
            Ok(())
        })?;
        backend.scan(buckets::MEMBERS_REMOVED, |id, _| parse_id(&id).map(|id| roster.removed.extend([id])))?;
        let mut conf_state = None;
        backend.scan(buckets::META, |key, json| {
            if key == buckets::CONF_STATE {
                conf_state = Some(parse_json::<ConfState>(&json)?);
            }
            Ok(())
        })?;
        Ok(match conf_state {
            Some(ConfState { learners }) => roster.with_learners(&learners.unwrap_or_default()),
            None => roster,
        })
    }

    /// Marks the members that etcd's Raft treats as learners. Some versions of etcd list a learner as a voter once its URLs
    /// have been updated, though it still has no vote.
    pub(super) fn with_learners(mut self, learners: &[u64]) -> Roster {
        self.members.values_mut().for_each(|member| member.is_learner |= learners.contains(&member.id));
        self
    }

    pub(super) fn has_known(&self, id: u64) -> bool {
        self.members.contains_key(&id) || self.removed.contains(&id)
    }

    pub(super) fn from_v2_store(json: &[u8]) -> Result<Roster, Error> {
        let Some(top) = parse_json::<V2Store>(json)?.root.children else { return Ok(Roster::default()) };
        let v2_keys = top.keys.as_ref().map(V2Keys::of).unwrap_or_default();
        let cluster = top.cluster.and_then(|cluster| cluster.children).unwrap_or_default();
        let mut roster = Roster { v2_keys, ..Roster::default() };
        for (id, records) in cluster.members.children.unwrap_or_default() {
            let (id, records) = (parse_id(id.as_bytes())?, records.children.unwrap_or_default());
            let record = |name: &str| parse_json::<Member>(records.get(name).map_or("{}", |it| &it.value).as_bytes());
            roster.members.insert(id, Member { id, ..record("raftAttributes")? });
            roster.publish(Member { id, ..record("attributes")? });
        }
        for id in cluster.removed_members.children.unwrap_or_default().keys() {
            roster.removed.insert(parse_id(id.as_bytes())?);
        }
        Ok(roster)
    }

    /// Takes the name and the client URLs of `published`.
    pub(super) fn publish(&mut self, published: Member) {
        if let Some(member) = self.members.get_mut(&published.id) {
            (member.name, member.client_urls) = (published.name, published.client_urls);
        }
    }

    /// Returns whether the change took effect. etcd validates a change when it applies it, so its log also holds rejected ones.
    pub(super) fn change(&mut self, change: &ConfChange, learners_max: usize) -> Result<bool, Error> {
        let id = change.member;
        if id == 0 || self.removed.contains(&id) {
            return Ok(false);
        }
        if change.kind == REMOVE {
            return Ok(self.members.remove(&id).is_some() && self.removed.insert(id));
        }
        let given = Member { id, ..parse_json(&change.context)? };
        let others = || self.members.values().filter(|member| member.id != id);
        let urls_are_free = others().flat_map(|other| &other.peer_urls).all(|url| !given.peer_urls.contains(url));
        let has_room = !given.is_learner || others().filter(|other| other.is_learner).count() < learners_max;
        let is_promotion = parse_json::<Promotion>(&change.context)?.is_promote;
        let changed = match (change.kind, self.members.get(&id).cloned()) {
            (ADD_VOTER | ADD_LEARNER, known) if is_promotion => {
                known.filter(|known| known.is_learner).map(|known| Member { is_learner: false, ..known })
            }
            (ADD_VOTER | ADD_LEARNER, known) => (known.is_none() && urls_are_free && has_room).then_some(given),
            (UPDATE, known) => known.filter(|_| urls_are_free).map(|it| Member { peer_urls: given.peer_urls, ..it }),
            (kind, _) => return Err(Error::Invalid(format!("a change of the members has the unknown type {kind}"))),
        };
        Ok(changed.map(|member| self.members.insert(id, member)).is_some())
    }

    pub(super) fn nodes(&self) -> Vec<seed::Node> {
        let node = |it: &Member| seed::Node { id: it.id, peer_urls: it.peer_urls.clone(), is_learner: it.is_learner };
        self.members.values().map(node).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_that_etcd_rejects_have_no_effect() {
        let mut roster = Roster::default();
        for (kind, member, context, takes_effect) in [
            (ADD_VOTER, 1, r#"{"peerURLs":["a"]}"#, true),
            (ADD_VOTER, 1, r#"{"peerURLs":["b"]}"#, false),
            (ADD_VOTER, 2, r#"{"peerURLs":["a"]}"#, false),
            (ADD_LEARNER, 2, r#"{"peerURLs":["b"],"isLearner":true}"#, true),
            (ADD_LEARNER, 3, r#"{"peerURLs":["c"],"isLearner":true}"#, false),
            (UPDATE, 2, r#"{"peerURLs":["a"]}"#, false),
            (UPDATE, 2, r#"{"peerURLs":["b","d"]}"#, true),
            (ADD_VOTER, 1, r#"{"peerURLs":null,"isPromote":true}"#, false),
            (ADD_VOTER, 2, r#"{"peerURLs":null,"isPromote":true}"#, true),
            (REMOVE, 3, "", false),
            (REMOVE, 1, "", true),
            (ADD_VOTER, 1, r#"{"peerURLs":["a"]}"#, false),
        ] {
            let change = ConfChange { kind, member, context: context.into() };
            assert_eq!(roster.change(&change, 1).unwrap(), takes_effect, "{change:?}");
        }
        assert_eq!(roster.nodes(), [seed::Node { id: 2, peer_urls: vec!["b".into(), "d".into()], is_learner: false }]);
        assert_eq!(roster.removed, [1].into());
    }

    #[test]
    fn v2_store_gives_members_removed_ids_and_the_presence_of_keys() {
        let store = r#"{"Root":{"Path":"/","Children":{
            "0":{"Children":{"version":{"Value":"3.4.0"},"removed_members":{"Children":{"ff":{"Children":null}}},
                "members":{"Children":{"a":{"Children":{"attributes":{"Value":"{\"name\":\"n\"}"},
                    "raftAttributes":{"Value":"{\"peerURLs\":[\"p\"],\"isLearner\":true}"}}}}}}},
            "1":{"Children":{"coreos.com":{}}}}}}"#;
        let member =
            Member { id: 10, peer_urls: vec!["p".into()], is_learner: true, name: "n".into(), client_urls: vec![] };
        let found = Roster::from_v2_store(store.as_bytes()).unwrap();
        assert!(found.v2_keys.any(crate::base::time::Time::now()));
        assert_eq!((found.members, found.removed), ([(10, member)].into(), [255].into()));
    }
}
