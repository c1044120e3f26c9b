//! An applier outside a running member, for imports, salvage and the archive's replay.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use rand::SeedableRng as _;

use super::{Applier, Tables};
use crate::base::files::failed;
use crate::base::metrics::Metrics;
use crate::state::auth::Auth;
use crate::state::lease::Lessor;
use crate::state::mvcc::{self, Mvcc};
use crate::state::watch;
use crate::storage::engine::Engine;

/// Far less than a member's, so that memory does not grow with the keys that are replayed.
const HEADER_CACHE_BYTES: usize = 4 << 20;

pub(crate) fn offline_applier(engine: &Arc<dyn Engine>) -> io::Result<(Mvcc, Applier)> {
    let config = mvcc::Config { header_cache_bytes_max: HEADER_CACHE_BYTES, ..mvcc::Config::default() };
    let (mvcc, writer) = Mvcc::open(Arc::clone(engine), config).map_err(failed)?;
    let tables = Tables::load(&**engine, Lessor::default()).map_err(failed)?;
    let hub = watch::Hub::new(Arc::new(mvcc.clone()), watch::Config::default(), rand::rngs::StdRng::seed_from_u64(0));
    let metrics = Metrics::new(prometheus::Registry::new()).map_err(failed)?;
    let applier = Applier::new(mvcc.clone(), writer, tables, hub, &metrics, Duration::MAX, Box::new(|_, _| {}));
    Ok((mvcc, applier.with_auth(Auth::default(), &**engine).map_err(failed)?))
}
