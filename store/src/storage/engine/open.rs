//! How a member or a command opens an engine.

use std::path::Path;
use std::sync::Arc;

use super::rocks::{self, RocksEngine};
use super::{Engine, Error};

/// Opens an engine in a folder. Seam: a simulation opens one in memory.
pub type OpenEngine = Arc<dyn Fn(&Path) -> Result<Arc<dyn Engine>, Error> + Send + Sync>;

/// RocksDB in a folder, with this store's settings.
#[must_use]
pub fn rocks_engine() -> OpenEngine {
    Arc::new(|folder| Ok(Arc::new(RocksEngine::open(folder, &rocks::Config::default())?)))
}
