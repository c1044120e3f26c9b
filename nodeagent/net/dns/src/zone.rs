//! The index of all cluster names, and the responses built from it. No I/O.
//!
//! A name that has no records of its own but has names below it exists (RFC 8020), so it gets NODATA and not NXDOMAIN.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::net::IpAddr;

use fairlead_client::cache::Key;
use simple_dns::rdata::{self, RData};
use simple_dns::{CLASS, Name, Packet, PacketFlag, QCLASS, QTYPE, RCODE, ResourceRecord, TYPE};

use crate::records::{CLUSTERSET, Record, Records};
use crate::rules::Rules;
use crate::wire::{self, Code, Response};

/// The TTL of cluster records and of negative responses, in seconds.
const TTL: u32 = 5;
/// The longest chain of ExternalName Services and rewrites.
const ALIASES_MAX: usize = 8;
/// The Service under which charts expect the name server. Its name has this server's addresses unless it exists.
const KUBE_DNS: (&str, &str) = ("kube-system", "kube-dns");
/// In place of a namespace, in the keys of the nodes' records.
pub(crate) const NODES: &str = "Nodes";
/// The size of the smallest record that we encode.
const RECORD_SIZE_MIN: usize = 14;

#[derive(Debug, Default)]
struct Node {
    /// With the Service that each comes from: several can point to one address.
    records: Vec<(Key, Record)>,
    /// How often this name, or one below it, is listed in [`Zone::owned`].
    uses: usize,
}

#[derive(Debug)]
pub(crate) struct Zone {
    domain: String,
    name_server: String,
    mailbox: String,
    nodes: HashMap<String, Node>,
    owned: HashMap<Key, Vec<String>>,
    rules: Rules,
    /// Counts changes.
    pub(crate) serial: u32,
    /// Whether the first complete lists of Services and EndpointSlices are in.
    pub(crate) is_synced: bool,
}

pub(crate) enum Lookup {
    Found(Answer),
    /// The name is not the cluster's.
    Outside,
    /// The caches have not synced, aliases form a loop, or a template asks for this error.
    Failed(Code),
}

#[derive(Debug, Default)]
pub(crate) struct Answer {
    pub(crate) records: Vec<(String, Record)>,
    additional: Vec<(String, Record)>,
    is_name_error: bool,
    is_negative: bool,
    /// The name outside the cluster that the last alias points to.
    pub(crate) target: Option<String>,
    /// The name that a server block has rewritten to `target`.
    pub(crate) rewritten_by_server: Option<String>,
}

/// Of the records of a name, only those with the lowest rank are served.
fn rank((owner, record): &(Key, Record)) -> u8 {
    match record {
        _ if owner.namespace() == NODES => 2,
        Record::DashedPointer { is_headless: true, .. } => 1,
        Record::DashedPointer { is_headless: false, .. } => 3,
        _ => 0,
    }
}

/// The name and all names above it.
pub(crate) fn ancestors(name: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(name), |name| name.split_once('.').map(|(_, parent)| parent))
}

impl Zone {
    /// A zone that has only its own records; `servers` are the addresses of its name server.
    pub(crate) fn new(domain: &str, servers: impl IntoIterator<Item = IpAddr>) -> Zone {
        let (name_server, mailbox) = (format!("ns.dns.{domain}"), format!("hostmaster.{domain}"));
        let mut records = Records::default();
        records.add(domain, Record::StartOfAuthority);
        records.add(domain, Record::NameServer);
        records.add(&format!("dns-version.{domain}"), Record::Text("1.1.0"));
        servers.into_iter().for_each(|address| records.add(&name_server, Record::Address(address)));
        let (nodes, owned, rules) = Default::default();
        let mut zone =
            Zone { domain: domain.into(), name_server, mailbox, nodes, owned, rules, serial: 0, is_synced: false };
        zone.replace(&Key::new("", ""), records);
        zone.replace(&Key::new(KUBE_DNS.0, KUBE_DNS.1), Records::default());
        zone
    }

    /// Replaces the records of a Service.
    pub(crate) fn replace(&mut self, service: &Key, mut records: Records) {
        if records.0.is_empty() && (service.namespace(), service.name()) == KUBE_DNS {
            let name = format!("{}.{}.svc.{}", service.name(), service.namespace(), self.domain);
            for address in self.records(&self.name_server).unwrap_or_default() {
                records.add(&name, address.into_owned());
            }
        }
        self.serial = self.serial.wrapping_add(1);
        for name in self.owned.remove(service).unwrap_or_default() {
            if let Some(node) = self.nodes.get_mut(&name) {
                node.records.retain(|(owner, _)| owner != service);
            }
            for name in ancestors(&name) {
                match self.nodes.get_mut(name) {
                    Some(node) if node.uses > 1 => node.uses -= 1,
                    _ => drop(self.nodes.remove(name)),
                }
            }
        }
        for (name, records) in records.0 {
            ancestors(&name).for_each(|name| self.nodes.entry(name.into()).or_default().uses += 1);
            let node = self.nodes.entry(name.clone()).or_default();
            node.records.reserve_exact(records.len());
            node.records.extend(records.into_iter().map(|record| (service.clone(), record)));
            self.owned.entry(service.clone()).or_default().push(name);
        }
    }

    pub(crate) fn set_rules(&mut self, rules: Rules) {
        (self.rules, self.serial) = (rules, self.serial.wrapping_add(1));
    }

    /// The labels before the cluster domain, each followed by a dot; `None` for a name outside it.
    fn relative<'n>(&self, name: &'n str) -> Option<&'n str> {
        name.strip_suffix(&self.domain).filter(|rest| rest.is_empty() || rest.ends_with('.'))
    }

    /// Whether a name is in the cluster domain, or has records here all the same. `clusterset.local` is forwarded until a
    /// Service is imported, since another implementation may serve it.
    fn has(&self, name: &str) -> bool {
        self.relative(name).is_some()
            || self.nodes.get(name).is_some_and(|node| !node.records.is_empty())
            || (name.strip_suffix(CLUSTERSET).is_some_and(|rest| rest.ends_with('.'))
                && self.nodes.contains_key(CLUSTERSET))
    }

    /// `None` if the name does not exist. Pod names, `<dashed address>.<namespace>.pod`, are computed.
    fn records(&self, name: &str) -> Option<Vec<Cow<'_, Record>>> {
        if let Some(node) = self.nodes.get(name) {
            let lowest = node.records.iter().map(rank).min();
            let records = node.records.iter().filter(|record| Some(rank(record)) == lowest);
            return Some(records.map(|(_, record)| Cow::Borrowed(record)).collect());
        }
        match *self.relative(name)?.split_terminator('.').collect::<Vec<_>>() {
            ["svc" | "pod"] | [_, "pod"] => Some(Vec::new()),
            [dashed, _, "pod"] => {
                let address = dashed.replace('-', ".").parse().or_else(|_| dashed.replace('-', ":").parse());
                Some(vec![Cow::Owned(Record::Address(address.ok()?))])
            }
            _ => None,
        }
    }

    /// Looks up a lowercase name. Several records come in a random rotation, and only a few more than fit in `limit` bytes.
    pub(crate) fn lookup(&self, name: &str, kind: u16, limit: usize) -> Lookup {
        let (mut answer, mut name) = (Answer::default(), name.to_owned());
        let wants_alias = [wire::CNAME, wire::ANY].contains(&kind);
        for _ in 0..=ALIASES_MAX {
            let asked = name.clone();
            answer.rewritten_by_server = None;
            if let Some(rewritten) = self.rules.rewrite(&asked) {
                if !wire::is_valid_name(&asked) || !wire::is_valid_name(&rewritten.name) {
                    return Lookup::Found(Answer { is_name_error: true, is_negative: true, ..answer });
                }
                answer.records.push((asked.clone(), Record::Alias(rewritten.name.clone())));
                if wants_alias {
                    return Lookup::Found(answer);
                }
                answer.rewritten_by_server = rewritten.is_by_server.then(|| asked.clone());
                name = rewritten.name;
            }
            let alias = match self.rules.template(&asked, &name, kind) {
                Some(Ok(records)) => {
                    answer.is_negative = records.is_empty();
                    answer.records.extend_from_slice(&records);
                    if let [(_, Record::Alias(target))] = &records[..] { Some(target.clone()) } else { None }
                }
                Some(Err(Code::NameError)) => {
                    return Lookup::Found(Answer { is_name_error: true, is_negative: true, ..answer });
                }
                Some(Err(code)) => return Lookup::Failed(code),
                None => {
                    let (is_own, is_reverse) =
                        (self.has(&name), name.ends_with(".in-addr.arpa") || name.ends_with(".ip6.arpa"));
                    if !self.is_synced && (is_own || is_reverse) {
                        return Lookup::Failed(Code::ServerFailure);
                    }
                    if !is_own && answer.records.is_empty() {
                        return Lookup::Outside;
                    }
                    if !is_own {
                        return Lookup::Found(Answer { target: Some(name), ..answer });
                    }
                    self.add_records(&name, kind, limit, &mut answer)
                }
            };
            match alias.filter(|_| !wants_alias) {
                Some(target) => name = target,
                None => return Lookup::Found(answer),
            }
        }
        Lookup::Failed(Code::ServerFailure)
    }

    /// Adds the records of a name that the zone has. If that is an alias, returns its target.
    fn add_records(&self, name: &str, kind: u16, limit: usize, answer: &mut Answer) -> Option<String> {
        let Some(mut records) = self.records(name) else {
            (answer.is_name_error, answer.is_negative) = (true, true);
            return None;
        };
        if let Some(alias @ Record::Alias(target)) = records.first().map(AsRef::as_ref) {
            answer.records.push((name.to_owned(), alias.clone()));
            return Some(target.clone());
        }
        records.retain(|record| record.kind() == kind || kind == wire::ANY);
        answer.is_negative = records.is_empty();
        if records.len() > 1 {
            let first = rand::random_range(0..records.len());
            records.rotate_left(first);
        }
        records.truncate(limit / RECORD_SIZE_MIN);
        let mut targets = HashSet::new();
        for record in &records {
            answer.records.push((name.to_owned(), record.as_ref().clone()));
            if let Record::Service { target, .. } = record.as_ref()
                && targets.insert(target)
                && let Some(node) = self.nodes.get(target)
            {
                let addresses = node.records.iter().filter(|(_, record)| matches!(record, Record::Address(_)));
                answer.additional.extend(addresses.map(|(_, record)| (target.clone(), record.clone())));
            }
        }
        None
    }

    fn resource_record<'a>(&'a self, name: &'a str, record: &'a Record) -> Option<ResourceRecord<'a>> {
        let encode = Name::new_unchecked;
        let data = match record {
            Record::Address(IpAddr::V4(address)) => RData::A((*address).into()),
            Record::Address(IpAddr::V6(address)) => RData::AAAA((*address).into()),
            Record::Alias(target) => RData::CNAME(encode(target).into()),
            Record::Pointer(target) | Record::DashedPointer { target, .. } => RData::PTR(encode(target).into()),
            Record::Service { port, target } => {
                RData::SRV(rdata::SRV { priority: 0, weight: 100, port: *port, target: encode(target) })
            }
            Record::Text(text) => RData::TXT(rdata::TXT::new().with_string(text).ok()?),
            Record::NameServer => RData::NS(encode(&self.name_server).into()),
            Record::StartOfAuthority => RData::SOA(rdata::SOA {
                mname: encode(&self.name_server),
                rname: encode(&self.mailbox),
                serial: self.serial,
                refresh: 7200,
                retry: 1800,
                expire: 86400,
                minimum: TTL,
            }),
        };
        Some(ResourceRecord::new(encode(name), CLASS::IN, TTL, data))
    }

    /// Encodes an answer. `outside` is the upstream's response for [`Answer::target`], with its age in seconds.
    pub(crate) fn encode(
        &self,
        name: &str,
        kind: u16,
        answer: &Answer,
        outside: Option<(&Response, u32)>,
    ) -> Option<Response> {
        let mut packet = Packet::new_reply(0);
        packet.set_flags(PacketFlag::AUTHORITATIVE_ANSWER);
        let (kind, class) = (QTYPE::TYPE(TYPE::from(kind)), QCLASS::CLASS(CLASS::IN));
        packet.questions.push(simple_dns::Question::new(Name::new_unchecked(name), kind, class, false));
        for (name, record) in &answer.records {
            packet.answers.push(self.resource_record(name, record)?);
        }
        for (name, record) in &answer.additional {
            packet.additional_records.push(self.resource_record(name, record)?);
        }
        // The SOA record is not that of reverse zones.
        if answer.is_negative && self.relative(name).is_some() {
            packet.name_servers.push(self.resource_record(&self.domain, &Record::StartOfAuthority)?);
        }
        if answer.is_name_error {
            *packet.rcode_mut() = RCODE::NameError;
        }
        // A client that gets only the alias asks for its target itself.
        if let Some((response, age)) = outside
            && let Ok(outside) = Packet::parse(response.bytes())
        {
            *packet.rcode_mut() = outside.rcode();
            let authorities = outside.name_servers.into_iter().filter(|record| matches!(record.rdata, RData::SOA(_)));
            let aged = |record| ResourceRecord { ttl: response.lifetime().saturating_sub(age).min(TTL), ..record };
            packet.answers.extend(outside.answers.into_iter().map(aged));
            packet.name_servers.extend(authorities.map(aged));
        }
        Response::parse(packet.build_bytes_vec_compressed().ok()?)
    }
}
