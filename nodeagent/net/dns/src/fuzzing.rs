//! Entry points for the fuzz targets.

use std::time::Duration;

use crate::forward::Forwarder;
use crate::resolver::{Memo, Resolver};
use crate::wire::{self, Query, Question, Response, Transport};
use crate::zone::{Answer, Lookup, Zone};

/// Treats the bytes as a client's query, an upstream's response, a Corefile and a `resolv.conf`. What is sent fits the client's limit.
pub fn message(bytes: &[u8]) {
    crate::config::name_servers(&String::from_utf8_lossy(bytes));
    for snippet in ["a.server", "a.override"].map(|key| crate::corefile::parse(key, &String::from_utf8_lossy(bytes))) {
        let mut zone = Zone::new("k", []);
        zone.set_rules(snippet.map(|snippet| snippet.rules).unwrap_or_default());
        if let Lookup::Found(answer) = zone.lookup("a.b.test", wire::A, 512) {
            zone.encode("a.b.test", wire::A, &answer, None);
        }
    }
    let (mut zone, mut out) = (Zone::new("k", []), Vec::new());
    zone.is_synced = true;
    if let Some(response) = Response::parse(bytes.to_vec()) {
        zone.encode("a.k", wire::A, &Answer::default(), Some((&response, 1)));
        let mut header = bytes.to_vec();
        header[2..4].fill(0);
        header[6..12].fill(0);
        let query = Query::parse(&header, Transport::Udp).expect("the question is well formed");
        query.respond(&response.without_authority(), 1, &mut out);
        assert!(out.len() <= query.limit);
    }
    Question::new("a.k", wire::A).is_answered_by(0, bytes);
    if let Some(query) = Query::parse(bytes, Transport::Udp) {
        let resolver = Resolver::new(zone, Forwarder::new(Vec::new(), Duration::ZERO));
        resolver.set_stubs(Vec::new(), Vec::new());
        assert!(resolver.respond(&query, &mut Memo::default(), &mut out));
        assert!(out.len() <= query.limit && out[..2] == bytes[..2]);
    }
}
