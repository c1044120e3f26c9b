//! The hidden command with which `fairlead server --restore` reads keys of a backup. It prints a JSON list with each value's bytes.

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use fairlead_etcd_client::mvccpb;
use fairlead_proto::served::etcdserverpb::RangeRequest;
use fairlead_store::state::mvcc::{self, Mvcc};
use fairlead_store::storage::engine::rocks::{self, RocksEngine};
use prost::Message as _;

use super::process::exit_code;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// An empty directory to load the backup into. The caller deletes it.
    #[arg(long)]
    scratch: PathBuf,
    #[arg(long)]
    key: Vec<String>,
    backup: PathBuf,
}

fn print(args: &Args) -> anyhow::Result<()> {
    let engine = Arc::new(RocksEngine::open(&args.scratch, &rocks::Config::default())?);
    fairlead_store::offline::backup::load(&args.backup, &*engine)?;
    let (store, _) = Mvcc::open(engine, mvcc::Config::default())?;
    let mut values = Vec::new();
    for key in &args.key {
        let request = RangeRequest { key: key.clone().into(), ..RangeRequest::default() };
        let found = store.read(|view| view.range(&request))?.kvs;
        values.push(
            found
                .first()
                .map(|entry| mvccpb::KeyValue::decode(&*entry.0))
                .transpose()?
                .unwrap_or_default()
                .value
                .to_vec(),
        );
    }
    Ok(serde_json::to_writer(std::io::stdout(), &values)?)
}

pub(crate) fn run(args: &Args) -> ExitCode {
    exit_code(print(args).map(|()| 0))
}
