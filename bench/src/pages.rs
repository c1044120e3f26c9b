//! Lists a range in pages at one revision, as a starting apiserver does.

use bytes::Bytes;
use fairlead_proto::etcd::etcdserverpb as pb;
use fairlead_proto::etcd::etcdserverpb::kv_client::KvClient;
use tonic::Status;
use tonic::transport::Channel;

use crate::Error;

const PAGE_KEYS: i64 = 10_000;

/// Passes each page of `range` to `on_page`, and returns the number of keys.
pub(crate) async fn list(
    kv: &mut KvClient<Channel>,
    range: pb::RangeRequest,
    on_page: impl FnMut(&pb::RangeResponse),
) -> Result<i64, Error> {
    list_by(PAGE_KEYS, kv, range, on_page).await.map_err(Error::request("list"))
}

/// As [`list`], in pages of `limit` keys.
pub(crate) async fn list_by(
    limit: i64,
    kv: &mut KvClient<Channel>,
    range: pb::RangeRequest,
    mut on_page: impl FnMut(&pb::RangeResponse),
) -> Result<i64, Status> {
    let (mut request, mut listed) = (pb::RangeRequest { limit, ..range }, 0);
    loop {
        let page = kv.range(request.clone()).await?.into_inner();
        on_page(&page);
        listed += page.kvs.len() as i64;
        let Some(last) = page.kvs.last().filter(|_| page.more) else { return Ok(listed) };
        request.key = Bytes::from([&last.key[..], &[0]].concat());
        if request.revision == 0 {
            request.revision = page.header.map_or(0, |header| header.revision);
        }
    }
}
