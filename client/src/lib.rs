//! Clients of the house.
//!
//! [`rest`] speaks the Kubernetes API, and on
//! it stand the parts that every component is made of: [`cache`] keeps objects at hand and tells what changes, [`workqueue`]
//! says what to look at next, [`leader_election`] who may act, [`events`] tells people what happened.
//!
//! [`typed`] gives the same access with a Rust type per kind, and [`controller`] runs a reconcile loop on it.
//!
//! [`kms`] asks plugins to turn keys.
//!
//! Time is tokio's throughout and chance comes from one handle ([`chance`]), so a test can pause the one and seed the other.

pub mod cache;
pub mod chance;
pub mod clock;
pub mod controller;
pub mod events;
#[cfg(any(test, feature = "fake"))]
pub mod fake;
pub mod kms;
pub mod leader_election;
#[doc(hidden)]
pub mod planted;
pub mod rate;
pub mod recent;
pub mod rest;
pub mod token_refresh;
pub mod typed;
pub mod workqueue;
