//! A member in the JSON form of `GET /members` on the peer port, which is etcd's.

use fairlead_proto::served::etcdserverpb as pb;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Listed {
    pub(crate) id: u64,
    #[serde(rename = "peerURLs")]
    pub(crate) peer_urls: Vec<String>,
    #[serde(rename = "isLearner", default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) learner: bool,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) name: String,
    #[serde(rename = "clientURLs", default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) client_urls: Vec<String>,
}

impl From<pb::Member> for Listed {
    fn from(member: pb::Member) -> Listed {
        let pb::Member { id, name, peer_ur_ls, client_ur_ls, is_learner } = member;
        Listed { id, peer_urls: peer_ur_ls, learner: is_learner, name, client_urls: client_ur_ls }
    }
}
