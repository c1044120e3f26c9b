//! The apiserver's [`registry`], which creates, updates and deletes objects, with Service [`allocation`] and the serving of CRDs ([`crd`]).

pub mod allocation;
pub mod crd;
pub mod registry;

use fairlead_apiserver_admission as admission;
use fairlead_apiserver_auth::authz;
use fairlead_apiserver_base::{call, done, metrics, objects, remote, service};
use fairlead_apiserver_storage::{cacher, storage};
