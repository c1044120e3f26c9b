//! Checks of round trips against the raft timing, and of clocks.

use std::time::Duration;

use fairlead_etcd_client::ConnectOptions;
use fairlead_store::base::config::{Config, Url};
use futures::future::join_all;

use super::certificates;
use super::report::{Check, Level};
use super::sampling::{self, Offset, Sample};
use crate::etcd_flags::Connection;

/// The clock difference from which etcd warns.
const OFFSET_MILLIS_MAX: i64 = 1_000;

/// Measures the other members of `--initial-cluster` at their peer URLs, with this member's peer certificate.
pub(super) async fn check_peers(config: &Config) -> Vec<Check> {
    let tls = &config.peer_tls;
    let dialling = tls.client_cert_file.clone().zip(tls.client_key_file.clone());
    let connection = Connection {
        endpoints: Vec::new(),
        ca: tls.trusted_ca_file.clone(),
        pair: dialling.or_else(|| tls.cert_file.clone().zip(tls.key_file.clone())),
        insecure_transport: true,
        skip_verify: tls.is_self_signed() && tls.trusted_ca_file.is_none(),
        credentials: None,
        connect: ConnectOptions::default(),
        request_timeout: Duration::from_secs(5),
    };
    let others = config.initial_cluster.members().filter(|(name, _)| *name != config.name);
    let check = async |url: &Url| match sampling::sample(url, &connection).await {
        Ok(sample) => grade(url, &sample, config),
        Err(error) => {
            // Only a port that nothing listens on is explained by a member that has not started.
            let is_down = error
                .downcast_ref::<std::io::Error>()
                .is_some_and(|error| error.kind() == std::io::ErrorKind::ConnectionRefused);
            let check = Check::new("round-trip", url, format!("{error:#}"));
            vec![
                check
                    .raise_if(
                        !is_down,
                        Level::Fail,
                        "checking the name, the firewall and both members' peer certificates; this member's must have the \
                         address that it connects from",
                    )
                    .raise(Level::Warn, "starting that member, or checking its --listen-peer-urls"),
            ]
        }
    };
    join_all(others.flat_map(|(_, urls)| urls).map(check)).await.into_iter().flatten().collect()
}

pub(super) fn grade(url: &Url, sample: &Sample, config: &Config) -> Vec<Check> {
    let expiry =
        sample.certificate.as_ref().map(|leaf| certificates::expiry(url, leaf, jiff::Timestamp::now().as_second()));
    [round_trip(url, sample.round_trip, config), clock(url, sample.offset)].into_iter().chain(expiry).collect()
}

/// etcd's tuning guide: a heartbeat interval of about one round trip, and an election timeout of at least ten.
fn round_trip(url: &Url, time: Duration, config: &Config) -> Check {
    let (heartbeat, election, millis) = (config.heartbeat_interval, config.election_timeout, time.as_millis() + 1);
    let advice = format!("--heartbeat-interval={millis} --election-timeout={} or more on all members", millis * 10);
    Check::new(
        "round-trip",
        url,
        format!("{time:.1?}, for a heartbeat of {heartbeat:?} and an election timeout of {election:?}"),
    )
    .raise_if(time * 3 > election * 2, Level::Fail, &advice)
    .raise_if(time > heartbeat || time * 10 > election, Level::Warn, &advice)
}

fn clock(url: &Url, offset: Option<Offset>) -> Check {
    let Some(Offset { min, max }) = offset else {
        return Check::new("clock", url, "not measured: the response has no Date header")
            .raise(Level::Unchecked, "comparing the clocks by hand");
    };
    Check::new(
        "clock",
        url,
        format!("{:+}ms ± {}ms from this machine's", min.midpoint(max), min.abs_diff(max).div_ceil(2)),
    )
    .raise_if(
        min > OFFSET_MILLIS_MAX || max < -OFFSET_MILLIS_MAX,
        Level::Warn,
        "NTP on both machines: certificates and JWTs expire by the clock",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trips_are_graded_against_the_timing_and_clocks_only_by_what_is_certain() {
        let url = Url::localhost(1);
        let level = |millis| round_trip(&url, Duration::from_millis(millis), &Config::default()).level;
        assert_eq!([90, 110, 600, 700].map(level), [Level::Ok, Level::Warn, Level::Warn, Level::Fail]);
        let level = |(min, max)| clock(&url, Some(Offset { min, max })).level;
        assert_eq!([(-900, 3_000), (1_001, 1_050), (-1_050, -1_001)].map(level), [Level::Ok, Level::Warn, Level::Warn]);
    }
}
