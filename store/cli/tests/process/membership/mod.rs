//! Changes of the members, and the checks between them.

mod catch_up;
mod changes;
mod debug_log;
mod flags;
mod harness;
mod joining;
mod requests;
mod sick;
mod transfers;

crate::flags::scenarios! {
    joining::without_a_quorum => "wait-cluster-ready-timeout";
    flags::limits => "max-learners strict-reconfig-check";
    flags::priority => "leader-priority";
    flags::forced => "force-new-cluster initial-election-tick-advance";
    flags::corruption => "initial-corrupt-check feature-gates corrupt-check-time compact-hash-check-enabled
        compact-hash-check-time";
}
