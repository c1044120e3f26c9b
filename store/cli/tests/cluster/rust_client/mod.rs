//! The Rust client's Txn builder, election and cache, against a process of Fairlead and one of etcd.

mod cache;
mod election;
mod gate;

use std::time::Duration;

use fairlead_chaos_tests::cluster::process::{Cluster, Config, Target};
use fairlead_etcd_client::{Channel, Client, ConnectOptions, Options, Txn, compare, kv, pb};
use fairlead_test_support::wait::PATIENCE;

use gate::Gate;

/// One member. The cases take turns on it, each with keys of its own.
struct Store {
    url: String,
    client: Client,
    _cluster: Cluster,
}

impl Store {
    async fn start(target: Target) -> Store {
        let args = vec!["--bcrypt-cost=4".to_owned()];
        let cluster =
            Cluster::start(Config { members: 1, args, ..Config::new(target) }).await.expect("the member starts");
        cluster.wait_leader(PATIENCE).await.expect("it elects itself");
        let url = cluster.client_urls().remove(0);
        Store { client: Client::connect([&url], options()).expect("the URL is valid"), url, _cluster: cluster }
    }

    /// A client whose calls pass a gate.
    fn gated(&self) -> (Client, Gate) {
        let gate = Gate::default();
        let channel = gate.before(Channel::to(&self.url, None, options().connect).expect("the URL is valid"));
        (Client::over([(self.url.clone(), channel)], options()).expect("there is an endpoint"), gate)
    }

    /// Returns the revision of the put.
    async fn put(&self, key: &'static str, value: &'static str) -> i64 {
        revision(self.client.put(kv::put(key, value)).await.expect("the put succeeds").header)
    }

    async fn compact(&self, revision: i64) {
        self.client.compact(pb::CompactionRequest { revision, physical: true }).await.expect("it compacts");
    }
}

/// No attempt is given up while a gate holds it.
fn options() -> Options {
    let connect = ConnectOptions { timeout: PATIENCE, keep_alive_timeout: PATIENCE, ..ConnectOptions::default() };
    Options { connect, request_timeout: PATIENCE, read_attempt_timeout: PATIENCE, ..Options::default() }
}

fn revision(header: Option<pb::ResponseHeader>) -> i64 {
    header.expect("a response has a header").revision
}

/// Whether a future is still pending after the store has had time to respond.
async fn is_pending(future: impl Future) -> bool {
    tokio::time::timeout(Duration::from_millis(300), future).await.is_err()
}

async fn builder_compares_each_field_and_runs_one_branch(store: &Store) {
    let lease = store.client.lease_grant(600, 0).await.expect("it is granted").id;
    let created = store.put("txn", "a").await;
    let put = store.client.put(pb::PutRequest { lease, ..kv::put("txn", "b") }).await;
    let modified = revision(put.expect("the put succeeds").header);
    for (compare, holds) in [
        (compare::version("txn").equals(2), true),
        (compare::version("txn").differs_from(2), false),
        (compare::create_revision("txn").equals(created), true),
        (compare::mod_revision("txn").equals(modified), true),
        (compare::mod_revision("txn").greater_than(created), true),
        (compare::mod_revision("txn").less_than(created), false),
        (compare::lease("txn").equals(lease), true),
        (compare::value("txn").less_than("c"), true),
        (compare::value("txn").equals("a"), false),
        (compare::absent("txn"), false),
        (compare::exists("txn"), true),
        (compare::absent("txn-none"), true),
        (compare::exists("txn-none"), false),
    ] {
        let txn = Txn::new().when(compare.clone()).then(kv::key("txn")).otherwise_all([kv::key("a"), kv::key("b")]);
        let response = store.client.txn(txn.build()).await.expect("it is valid");
        assert_eq!((response.succeeded, response.responses.len()), (holds, if holds { 1 } else { 2 }), "{compare:?}");
    }
}

async fn all_cases(target: Target) {
    let store = &Store::start(target).await;
    macro_rules! run {
        ($($case:path,)*) => {$(
            println!("{}", stringify!($case));
            tokio::time::timeout(PATIENCE, Box::pin($case(store))).await.expect(stringify!($case));
        )*};
    }
    run! {
        builder_compares_each_field_and_runs_one_branch,
        cache::pages_are_read_at_one_revision,
        cache::compaction_between_pages_restarts_the_list,
        cache::deletions_are_reported_after_a_compaction,
        cache::quiet_prefix_reaches_a_later_revision,
        // These come later, because their leases are revoked in the background, which raises the revision.
        election::candidates_lead_in_turn_and_are_observed,
        election::candidate_whose_lease_ends_while_it_waits_joins_again,
        election::candidate_whose_lease_ends_as_its_turn_comes_does_not_win,
        election::term_is_lost_when_its_key_is_deleted,
        election::term_is_lost_when_renewals_fail,
        election::dropped_and_failed_campaigns_leave_no_key,
        election::late_resignation_leaves_the_successor_alone,
        election::late_write_is_deposed_and_a_failed_compare_is_not,
        election::revision_of_a_term_covers_the_previous_leaders_writes,
        election::invalid_campaigns_fail,
        election::etcdctl_competes_in_the_same_election,
        // It enables auth.
        cache::missing_permission_stops_a_cache_and_a_campaign,
    }
}

#[tokio::test]
async fn election_and_cache_work_with_fairlead() {
    all_cases(crate::settings::ours()).await;
}

#[tokio::test]
async fn election_and_cache_work_with_etcd() {
    all_cases(Target::etcd().expect("etcd is installed")).await;
}
