//! `fairlead chaos run federation`.

use std::ops::Range;
use std::path::Path;

use anyhow::Context as _;
use fairlead_federation_chaos::{Processes, play};
use fairlead_store_cli::chaos::play::until_interrupted;
use fairlead_store_cli::chaos::{INTERRUPTED, status, worse};

pub(super) fn run(seeds: Range<u64>, out: &Path, keep: Option<&Path>) -> anyhow::Result<u8> {
    let work = async {
        let mut worst = 0;
        for seed in seeds {
            let parent = keep.map_or_else(|| Ok(std::env::temp_dir()), std::path::absolute)?;
            let (prefix, mut builder) = (format!("fairlead-federation-{seed}-"), tempfile::Builder::new());
            let directory = std::fs::create_dir_all(&parent)
                .and_then(|()| builder.prefix(&prefix).disable_cleanup(keep.is_some()).tempdir_in(&parent))
                .with_context(|| format!("cannot create a directory in {}", parent.display()))?;
            let history = play(&Processes::new(directory.path()), seed, directory.path()).await;
            let (verdict, text) = history.report(&out.join(format!("federation-{seed}.jsonl")), false)?;
            println!("federation, seed {seed}: {text}");
            worst = worse(worst, status(verdict));
        }
        Ok(worst)
    };
    until_interrupted(work)?.unwrap_or(Ok(INTERRUPTED))
}
