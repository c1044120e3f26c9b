//! Limits what one client address takes of the connections that all share.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Weak};

use fairlead_sync::Mutex;
use http::StatusCode;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::config::Config;

/// Each connection of the client holds one reference. It has a permit for each request in flight.
pub(super) struct Share(Arc<Semaphore>);

impl Share {
    pub(super) fn request(&self) -> Result<OwnedSemaphorePermit, StatusCode> {
        self.0.clone().try_acquire_owned().map_err(|_| StatusCode::TOO_MANY_REQUESTS)
    }
}

#[derive(Default)]
pub(super) struct Shares(Mutex<HashMap<IpAddr, Weak<Share>>>);

impl Shares {
    /// `None` if the client has too many connections.
    pub(super) fn connect(&self, address: IpAddr, config: &Config) -> Option<Arc<Share>> {
        let is_proxy = config.trusted_proxies.iter().any(|range| range.contains(&address));
        let most = if is_proxy { usize::MAX } else { config.client_connections_max };
        let key = match address {
            // One machine can use a whole /64.
            IpAddr::V6(address) if !is_proxy => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
            _ => address,
        };
        let mut all = self.0.lock();
        if let Some(share) = all.get(&key).and_then(Weak::upgrade) {
            return (Arc::strong_count(&share) <= most).then_some(share);
        }
        if all.len() == all.capacity() {
            all.retain(|_, share| share.strong_count() > 0);
            let live = all.len();
            all.reserve(live);
        }
        let share = Arc::new(Share(Arc::new(Semaphore::new(most.min(Semaphore::MAX_PERMITS)))));
        all.insert(key, Arc::downgrade(&share));
        Some(share)
    }
}
