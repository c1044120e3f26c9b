//! The tables that apply keeps in memory, and how they are loaded from the state.

use std::sync::{Arc, Mutex};

use super::{Error, supported};
use crate::state::alarm::Alarms;
use crate::state::apply::requests;
use crate::state::lease::{self, Lessor};
use crate::state::member::{Members, version};
use crate::state::quota::Writers;
use crate::storage::engine::Engine;
use crate::storage::meta;

/// The tables that apply keeps beside MVCC, shared with the services.
#[derive(Clone)]
pub struct Tables {
    /// Leases.
    pub lessor: Arc<Mutex<Lessor>>,
    /// Members.
    pub members: Members,
    /// Alarms.
    pub alarms: Alarms,
    pub(crate) writers: Writers,
}

impl Tables {
    /// Loads all of them from the state.
    ///
    /// # Errors
    /// [`Error::Load`], [`Error::Engine`].
    pub fn load(engine: &dyn Engine, lessor: Lessor) -> Result<Tables, Error> {
        let tables = Tables {
            lessor: Arc::new(Mutex::new(lessor)),
            members: Members::default(),
            alarms: Alarms::default(),
            writers: Writers::default(),
        };
        tables.reload(engine)?;
        Ok(tables)
    }

    /// Replaces all of them by what the state holds.
    ///
    /// # Errors
    /// [`Error::Load`], [`Error::Engine`].
    pub(crate) fn reload(&self, engine: &dyn Engine) -> Result<(), Error> {
        let load = |what| move |reason: String| Error::Load { what, reason };
        let snapshot = engine.snapshot();
        let cluster_version = meta::cluster_version(&*snapshot)?.unwrap_or(version::FIRST);
        self.members.set_cluster_version(supported(cluster_version)?);
        self.members.set_request_epoch(requests::epoch(&*snapshot)?);
        self.members.reload(&*snapshot).map_err(|error| load("members")(error.to_string()))?;
        self.alarms.reload(&*snapshot).map_err(|error| load("alarms")(error.to_string()))?;
        let records = lease::load(&*snapshot).map_err(|error| load("leases")(error.to_string()))?;
        self.lessor.lock().expect("no holder panics").load(records);
        Ok(())
    }
}
