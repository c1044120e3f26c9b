//! `fairlead chaos sweep`: the store's command, with the control plane's targets.

use fairlead_chaos_tests::sweep::{Flags, Subject};
use fairlead_plane_run::{PlaneSubject, Target};
use fairlead_store_cli::chaos::play::Places;
use fairlead_store_cli::chaos::{Usage, sweep};

const CONDITIONS_HELP: &str = "What to raise: `store` for all of round-trip, follower-sync, leader-sync, all-syncs \
    and leader-pause; `plane` for all of store-delay, haproxy-sync, store-pause and store-streams; or some of either";

/// For `mut_args`. `mut_arg` would move the conditions behind the flags, and clap would then accept none.
pub(super) fn with_plane_help(arg: clap::Arg) -> clap::Arg {
    if arg.get_id() == "conditions" { arg.help(CONDITIONS_HELP) } else { arg }
}

fn find(target: &str, flags: Flags, places: &Places) -> anyhow::Result<Box<dyn Subject>> {
    let subject = PlaneSubject::new(Target::find(target, &places.cache)?, flags, places.ledgers());
    Ok(Box::new(subject.map_err(Usage::new)?))
}

pub(super) fn run(args: &sweep::Args) -> anyhow::Result<u8> {
    sweep::run(args, Some(&find))
}
