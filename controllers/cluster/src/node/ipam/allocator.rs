//! Divides the cluster's CIDRs into blocks and tracks which node has which, without I/O.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

use crate::settings::{IpamSettings, cidrs};

/// The blocks of one IP family.
struct Pool {
    range: IpNet,
    mask_size: u8,
    /// How many CIDRs overlap each block. Users can assign overlapping ones, and a block is free only when all are gone.
    users: Vec<u32>,
    /// Allocation goes round, so that a freed block is reused as late as possible.
    next: usize,
}

fn bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

impl Pool {
    fn new(range: IpNet, mask_size: usize) -> Result<Pool, String> {
        let least = range.prefix_len().max(1);
        let most = (range.prefix_len() + if range.addr().is_ipv4() { 24 } else { 16 }).min(range.max_prefix_len());
        let Some(mask_size) = u8::try_from(mask_size).ok().filter(|size| (least..=most).contains(size)) else {
            return Err(format!("the node CIDR mask size for {range} must be from {least} to {most}, not {mask_size}"));
        };
        Ok(Pool { range, mask_size, users: vec![0; 1 << (mask_size - range.prefix_len())], next: 0 })
    }

    fn host_bits(&self) -> u8 {
        self.range.max_prefix_len() - self.mask_size
    }

    fn overlapping(&mut self, cidr: IpNet) -> &mut [u32] {
        if cidr.contains(&self.range) {
            return &mut self.users;
        }
        if !self.range.contains(&cidr) {
            return &mut [];
        }
        let index = |address| ((bits(address) - bits(self.range.network())) >> self.host_bits()) as usize;
        let blocks = index(cidr.network())..=index(cidr.broadcast());
        &mut self.users[blocks]
    }

    fn next_free(&self) -> Option<usize> {
        (self.next..self.users.len()).chain(0..self.next).find(|index| self.users[*index] == 0)
    }

    fn advance_past(&mut self, index: usize) -> IpNet {
        self.next = index + 1;
        let start = bits(self.range.network()) + ((index as u128) << self.host_bits());
        let address = match self.range {
            IpNet::V4(_) => IpAddr::V4(Ipv4Addr::from_bits(start as u32)),
            IpNet::V6(_) => IpAddr::V6(Ipv6Addr::from_bits(start)),
        };
        IpNet::new_assert(address, self.mask_size)
    }
}

/// The pod CIDRs of all nodes.
pub(crate) struct Allocator {
    pools: Vec<Pool>,
    /// By node UID: what a node has, or may have because a write was sent.
    held: HashMap<String, Vec<IpNet>>,
}

impl Allocator {
    pub(crate) fn new(settings: &IpamSettings) -> Result<Allocator, String> {
        if settings.allocator != "RangeAllocator" {
            return Err(format!("--cidr-allocator-type={} is not supported; use RangeAllocator", settings.allocator));
        }
        let ranges = cidrs("cluster-cidr", &settings.cluster_cidrs)?;
        if ranges.is_empty() {
            return Err("--allocate-node-cidrs requires --cluster-cidr".to_owned());
        }
        if settings.mask_size != 0 && (ranges.len() > 1 || settings.mask_size_ipv4 + settings.mask_size_ipv6 != 0) {
            return Err("--node-cidr-mask-size cannot be used in a dual-stack cluster or with \
                        --node-cidr-mask-size-ipv4 or --node-cidr-mask-size-ipv6"
                .to_owned());
        }
        let pool = |range: IpNet| {
            let (own, default) =
                if range.addr().is_ipv4() { (settings.mask_size_ipv4, 24) } else { (settings.mask_size_ipv6, 64) };
            Pool::new(range, [settings.mask_size, own].into_iter().find(|size| *size != 0).unwrap_or(default))
        };
        let pools = ranges.into_iter().map(pool).collect::<Result<_, _>>()?;
        let mut allocator = Allocator { pools, held: HashMap::new() };
        allocator.count(&cidrs("service-cluster-ip-range", &settings.service_cidrs)?, 1);
        Ok(allocator)
    }

    fn count(&mut self, cidrs: &[IpNet], change: i32) {
        for pool in &mut self.pools {
            for cidr in cidrs {
                pool.overlapping(*cidr).iter_mut().for_each(|users| *users = users.saturating_add_signed(change));
            }
        }
    }

    /// Records what a node has, in place of what was reserved for it.
    pub(super) fn occupy(&mut self, uid: &str, cidrs: Vec<IpNet>) {
        self.release(uid);
        self.count(&cidrs, 1);
        self.held.insert(uid.to_owned(), cidrs);
    }

    pub(super) fn release(&mut self, uid: &str) {
        let cidrs = self.held.remove(uid).unwrap_or_default();
        self.count(&cidrs, -1);
    }

    /// One block of each family, the same on every call for a node; `None` if a family has none left.
    pub(super) fn reserve(&mut self, uid: &str) -> Option<Vec<IpNet>> {
        if !self.held.contains_key(uid) {
            let free = self.pools.iter().map(Pool::next_free).collect::<Option<Vec<_>>>()?;
            let cidrs = self.pools.iter_mut().zip(free).map(|(pool, index)| pool.advance_past(index)).collect();
            self.occupy(uid, cidrs);
        }
        self.held.get(uid).cloned()
    }
}
