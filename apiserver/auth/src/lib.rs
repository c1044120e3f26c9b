//! The apiserver's authentication ([`authn`]), authorization ([`authz`]) and audit log ([`audit`]).

pub mod audit;
pub mod authn;
pub mod authz;

use fairlead_apiserver_base::{answer, call, expiring, file, metrics, objects, remote, request, webhook, world};
