//! Proxies for one client alone, one before each member. A fault acts on all of them, whichever of its processes dials.
//!
//! Does not: decode the traffic, or stop a client that dials the members' own addresses.

use std::io;
use std::net::SocketAddrV4;
use std::sync::Arc;
use std::time::Duration;

use super::valve::Trigger;
use super::{Flow, LinkState, Links, OUTSIDE, Proxy, Roster, Valve};

/// All members are one end of the links.
const STORE: &str = "store";
const FAULT: u64 = 1;

/// A client's way to the store. Dropping it closes all connections.
#[derive(Debug)]
pub struct ClientProxies {
    links: Links,
    proxies: Vec<Proxy>,
}

impl ClientProxies {
    /// Starts a proxy before each address.
    ///
    /// # Errors
    /// When no port can be bound.
    pub async fn start(members: &[SocketAddrV4]) -> io::Result<ClientProxies> {
        let (links, mut proxies) = (Links::default(), Vec::new());
        for member in members {
            proxies.push(Proxy::start(STORE, *member, links.clone(), Roster::default()).await?);
        }
        Ok(ClientProxies { links, proxies })
    }

    /// The client's endpoints, in the order of the members.
    pub fn urls(&self) -> Vec<String> {
        self.proxies.iter().map(|proxy| format!("http://{}", proxy.address())).collect()
    }

    fn valve(&self, flow: Flow) -> Arc<Valve> {
        match flow {
            Flow::Requests => self.links.valve(OUTSIDE, STORE),
            Flow::Responses => self.links.valve(STORE, OUTSIDE),
        }
    }

    /// Holds the bytes of one direction back.
    pub fn hold(&self, flow: Flow) {
        self.valve(flow).close_flow(FAULT, flow);
    }

    /// Holds one direction back from the moment at which the client sends one of `markers`. Requests that are still
    /// [delayed](Self::delay_requests) then are held too.
    pub fn hold_from(&self, mut markers: Vec<Vec<u8>>, flow: Flow) {
        markers.retain(|marker| !marker.is_empty());
        let trigger = Trigger { markers, valve: Arc::downgrade(&self.valve(flow)), flow, fault: FAULT };
        *self.valve(Flow::Requests).trigger() = Some(trigger);
    }

    /// Whether bytes of that direction are being held back.
    pub fn is_holding(&self, flow: Flow) -> bool {
        self.valve(flow).waiting(flow) > 0
    }

    /// Delivers what [`hold`](Self::hold) has held back, and lets later bytes pass.
    pub fn deliver(&self, flow: Flow) {
        self.valve(flow).open(FAULT);
    }

    /// Delays each request.
    pub fn delay_requests(&self, delay: Duration) {
        self.links.impose(FAULT, OUTSIDE, STORE, LinkState::Delay(delay));
    }

    /// Resets all connections, and each new one. Held bytes are lost.
    pub fn reset(&self) {
        self.links.impose(FAULT, OUTSIDE, STORE, LinkState::Reset);
        self.links.impose(FAULT, STORE, OUTSIDE, LinkState::Reset);
    }

    /// How many connections were reset so far.
    pub fn resets(&self) -> u64 {
        self.links.counts(|_, _| true).reset
    }

    /// How many of the client's bytes have reached a member so far.
    pub fn sent_bytes(&self) -> u64 {
        self.links.counts(|from, _| from == OUTSIDE).passed_bytes
    }

    /// Ends every fault.
    pub fn heal(&self) {
        *self.valve(Flow::Requests).trigger() = None;
        self.links.heal();
    }
}
