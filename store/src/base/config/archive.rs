//! Settings of the continuous archive.

use std::path::PathBuf;
use std::time::Duration;

use fairlead_destination::Destination;

/// Where and how often changes are archived.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Settings {
    /// `--archive-to`. Without it nothing is archived.
    pub destination: Option<Destination>,
    /// `--archive-interval`: the longest time between two segments. With zero, only backups are archived.
    pub interval: Duration,
    /// `--archive-retention`: how many backups, and how many backup intervals, are kept. At least 1.
    pub retention: usize,
    /// The public keys of `--archive-key-file`. If any voter has one, the archive is encrypted.
    pub recipients: Vec<String>,
    /// The file that `recipients` were read from. It is read again only to report that it has changed.
    pub key_file: Option<PathBuf>,
    /// `--archive-key-file` names an empty file. If it does on all voters, an encrypted archive becomes plain.
    pub is_plain: bool,
    /// `--archive-name`: what the record calls the cluster, in place of its members' names.
    pub name: Option<String>,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            destination: None,
            interval: Duration::from_secs(5),
            retention: 5,
            recipients: Vec::new(),
            key_file: None,
            is_plain: false,
            name: None,
        }
    }
}
