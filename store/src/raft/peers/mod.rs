//! Peers: raft's messages over gRPC, with a channel each for appends, snapshots, read rounds and forwarded requests.
//!
//! Every call carries a [`hello`]: which cluster, who calls whom, from which data directory. What does not match is refused,
//! so that an address that was reused, a wiped disk or a copied one never takes part. Promises: every outstanding reply has
//! a deadline (openraft gives a hung stream none); a pre-vote is really sent, and a transport error never grants one; the transport
//! polls only channels of ours, never a stream of openraft or a thread's output, since it polls at the peer's pace.
//! Seam: `Dial` makes ways to addresses, so that a simulation can replace the network. Source: Raft §5.3, §9.6.

mod append;
pub(super) mod callback;
mod client;
pub(super) mod contact;
mod files;
pub(super) mod forward;
mod heartbeat;
pub(super) mod hello;
mod http_calls;
mod line;
mod links;
pub(super) mod members;
pub(super) mod messages;
pub(super) mod metered;
mod network;
pub(super) mod patience;
pub(super) mod probe;
pub(super) mod snapshot;
pub(super) mod vitals;
mod way;
mod witness;

pub(crate) use client::Dial;
pub(crate) use client::Peers;
pub(crate) use contact::Contacts;
pub(crate) use forward::{Binding, Forwarded, NotProposed};
pub(crate) use hello::{Identity, Incarnations, put_version};
pub(crate) use http_calls::{CLUSTER_ID_HEADER, Fetched, MEMBERS_PATH, fetch_members};
pub(crate) use line::Dials;
pub(crate) use network::Factory;
pub(crate) use way::Way;
