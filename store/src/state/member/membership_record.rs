//! Raft's membership as the log and the state hold it. `raft::wire` has the layout, and writes it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::{Seat, Seats};
use crate::base::record::{Error, Result, get_bytes, get_u32, get_u64};

#[derive(Default)]
pub(crate) struct MembershipRecord {
    /// The sets of voters: two during a joint change.
    pub(crate) configs: Vec<BTreeSet<u64>>,
    /// Every member's peer URLs.
    pub(crate) urls: BTreeMap<u64, Vec<String>>,
}

impl MembershipRecord {
    pub(crate) fn get(buf: &mut Bytes) -> Result<Self> {
        let mut record = Self::default();
        for _ in 0..get_u32(buf)? {
            record.configs.push((0..get_u32(buf)?).map(|_| get_u64(buf)).collect::<Result<_>>()?);
        }
        for _ in 0..get_u32(buf)? {
            let id = get_u64(buf)?;
            let urls = (0..get_u32(buf)?).map(|_| String::from_utf8(get_bytes(buf)?.to_vec()).map_err(|_| Error::Text));
            record.urls.insert(id, urls.collect::<Result<_>>()?);
        }
        Ok(record)
    }

    /// Like openraft, it rejects a voter that is no member.
    pub(super) fn into_seats(self) -> Result<Seats> {
        let voters: BTreeSet<u64> = self.configs.into_iter().flatten().collect();
        if let Some(id) = voters.iter().find(|id| !self.urls.contains_key(id)) {
            return Err(Error::Membership(format!("voter {id:x} is no member")));
        }
        let seat = |(id, peer_urls)| (id, Seat { peer_urls, learner: !voters.contains(&id) });
        Ok(self.urls.into_iter().map(seat).collect())
    }
}
