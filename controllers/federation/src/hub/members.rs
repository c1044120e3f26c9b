//! Times the members' heartbeats on this process's clock, writes their ClusterProfiles, and removes those that leave.

use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use fairlead_api::quantity::{Format, Quantity};
use fairlead_client::controller::{Next, Writer};
use fairlead_client::events::Severity;
use fairlead_client::rest::Error;
use fairlead_client::typed::Delta;
use fairlead_federation_api::{Condition, HEALTHY, MEMBER, NAMESPACE, ProfileStatus, Property};
use fairlead_typed::Kind as _;
use fairlead_typed::coordination_v1::Lease;
use fairlead_typed::core_v1::{Namespace, ServiceAccount};
use fairlead_typed::rbac_v1::{Role, RoleBinding};

use super::{Hub, Outcome, Task};
use crate::clusterset::{self, Network};
use crate::kinds::{
    ClusterProfile, HELD, LEASE_SECONDS, MemberReport, Report, SEQUENCE, member_namespace, member_of, spec, status,
    with,
};
use crate::membership::{AGENT, FINALIZER, remove};
use crate::plan::fleet::{Fleet, Signs, State};

const MONITOR_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct Members {
    /// `None` until the caches have synced.
    fleet: Option<Arc<Fleet>>,
    leases: HashMap<String, Seen>,
    reports: HashMap<String, Report>,
    /// For each member that wants to share Services: its network, or why it cannot.
    pub(super) networks: BTreeMap<String, Result<Network, String>>,
    are_networks_stale: bool,
}

/// The last change of a Lease.
struct Seen {
    resource_version: String,
    at: Duration,
    heartbeat_at: Option<Duration>,
}

fn properties(report: &Report) -> Vec<Property> {
    let mut all = vec![
        Property::new("nodes", report.nodes.to_string()),
        Property::new("ready-nodes", report.ready_nodes.to_string()),
    ];
    for (prefix, [cpu, memory, pods]) in [("", report.allocatable), ("free-", report.free)] {
        let cpu = Quantity::from_milli(cpu, Format::DecimalSi).to_string();
        let values = [("cpu", cpu), ("memory", format!("{}Mi", memory >> 20)), ("pods", pods.to_string())];
        all.extend(values.map(|(name, value)| Property::new(&format!("{prefix}{name}"), value)));
    }
    all
}

fn has_no_ready_node(report: &Report) -> bool {
    report.nodes > 0 && report.ready_nodes == 0
}

impl Hub {
    pub(super) fn lease_changed(&self, delta: &Delta<Lease>) {
        let lease = delta.object();
        let Some(member) = member_of(lease).filter(|_| lease.name() == MEMBER) else { return };
        let (mut members, at) = (self.members.lock(), self.started.elapsed());
        let heartbeat_at = match delta {
            Delta::Updated { old, new } if old.annotation(SEQUENCE) != new.annotation(SEQUENCE) => Some(at),
            Delta::Added(_) if members.fleet.is_some() => Some(at),
            _ => members.leases.get(member).and_then(|seen| seen.heartbeat_at),
        };
        let resource_version = if matches!(delta, Delta::Deleted(_)) { "" } else { lease.resource_version() }.into();
        members.leases.insert(member.into(), Seen { resource_version, at, heartbeat_at });
    }

    /// Whether a member's Lease has been unchanged for this long, up to a consistent read that begins now.
    pub(super) async fn is_silent(&self, member: &str, time: Duration, writer: &Writer) -> Result<bool, Error> {
        let seen = self.members.lock().leases.get(member).map(|seen| (seen.resource_version.clone(), seen.at));
        let (version, at) = seen.unwrap_or_default();
        if self.started.elapsed().saturating_sub(at) < time {
            return Ok(false);
        }
        let live = writer.read::<Lease>(&member_namespace(member), MEMBER).await?;
        Ok(live.as_ref().map_or("", |lease| lease.resource_version()) == version)
    }

    pub(super) fn report_changed(&self, delta: &Delta<MemberReport>) {
        let Some(member) = member_of(delta.object()).filter(|_| delta.object().name() == MEMBER) else { return };
        let new = (!matches!(delta, Delta::Deleted(_))).then(|| spec::<Report>(delta.object()));
        let mut members = self.members.lock();
        let old = members.reports.remove(member).and_then(|old| old.network);
        members.are_networks_stale |= old.as_ref() != new.as_ref().and_then(|new| new.network.as_ref());
        members.reports.extend(new.map(|new| (member.to_owned(), new)));
        self.queue.add(Task::Member(member.into()));
    }

    pub(super) fn profile_changed(&self, delta: &Delta<ClusterProfile>) {
        self.queue.add(Task::Member(delta.object().name().into()));
    }

    fn signs(&self, members: &Members, profile: &ClusterProfile) -> Signs {
        let (name, report) = (profile.name(), members.reports.get(profile.name()));
        let lease = self.leases.named(&member_namespace(name), MEMBER);
        let heard = members.leases.get(name).and_then(|seen| seen.heartbeat_at);
        let is_in = |states: &[&str]| {
            status::<ProfileStatus>(profile).conditions.iter().any(|it| states.contains(&&*it.reason))
        };
        let seconds = lease.as_ref().and_then(|lease| lease.spec().lease_duration_seconds());
        // A member whose Lease was deleted is lost. It has not left.
        let seconds = seconds.or_else(|| is_in(&["Ready", "Lost", "Held"]).then_some(0));
        Signs {
            labels: profile.labels().map(|(key, value)| (key.into(), value.into())).collect(),
            free: report.map(|report| report.free).unwrap_or_default(),
            strays: report.map(|report| report.strays.clone()).unwrap_or_default(),
            lease: seconds
                .map(|it| Duration::from_secs(it.unsigned_abs().clamp(*LEASE_SECONDS.start(), *LEASE_SECONDS.end()))),
            heard,
            was_lost: heard.is_none() && is_in(&["Lost"]),
            has_no_ready_node: report.is_some_and(has_no_ready_node),
            is_held: lease.is_some_and(|lease| lease.annotation(HELD).is_some()),
            is_leaving: profile.is_terminating(),
        }
    }

    /// Computes the members' states, and enqueues what a change of them concerns.
    fn refresh(&self) -> Arc<Fleet> {
        let mut members = self.members.lock();
        let (old, profiles) = (members.fleet.clone().unwrap_or_default(), self.profiles.within(NAMESPACE));
        let signs = profiles.iter().map(|profile| (profile.name().to_owned(), self.signs(&members, profile)));
        let new = Arc::new(old.next(signs.collect(), self.started.elapsed()));
        members.fleet = Some(Arc::clone(&new));
        for state in [State::Invited, State::Ready, State::Lost, State::Held, State::Leaving] {
            let count = new.members.values().filter(|member| member.state == state).count();
            self.metrics.members.with_label_values(&[&*format!("{state:?}")]).set(count as i64);
        }
        let has_changed = !new.places_like(&old);
        if std::mem::take(&mut members.are_networks_stale) || has_changed {
            let network = |name: &String| Some((name.clone(), members.reports.get(name)?.network.clone()?));
            let mut wanting: Vec<_> = new.joined().filter_map(|(name, _)| network(name)).collect();
            // A member that was admitted with these ranges stays, whatever another one claims later.
            wanting.sort_by_cached_key(|(name, network)| {
                let admitted = self.networks.named(clusterset::NAMESPACE, name).map(|it| (spec::<Network>(&it), it));
                let same = admitted.filter(|(old, _)| (&old.pods, &old.services) == (&network.pods, &network.services));
                same.and_then(|(_, object)| object.creation_timestamp()).map_or(i64::MAX, |time| time.seconds)
            });
            members.networks = clusterset::admit(&wanting);
            new.members.keys().chain(old.members.keys()).for_each(|name| self.queue.add(Task::Member(name.clone())));
            self.services.list().iter().for_each(|service| self.enqueue_export(service));
        }
        drop(members);
        if has_changed {
            self.enqueue_placed();
            self.enqueue_policies(None);
        }
        new
    }

    /// The members as of the last half second. Only workers call it, so the caches have synced.
    pub(super) fn fleet(&self) -> Arc<Fleet> {
        let known = self.members.lock().fleet.clone();
        known.unwrap_or_else(|| self.refresh())
    }

    pub(super) async fn monitor(&self) -> Infallible {
        loop {
            tokio::time::sleep(MONITOR_INTERVAL).await;
            if self.members.lock().fleet.is_some() {
                self.refresh();
            }
        }
    }

    fn profile_status(&self, name: &str, state: State, old: &[Condition]) -> ProfileStatus {
        let (members, mut status) = (self.members.lock(), ProfileStatus::default());
        let report = members.reports.get(name);
        let message = match state {
            State::Ready => "",
            State::Invited => "it has not joined yet",
            State::Lost if report.is_some_and(has_no_ready_node) => "none of its nodes is Ready",
            State::Lost => "its heartbeats have stopped",
            State::Held => "the hub was restored; bring its objects up to date, then run `fairlead federation resume`",
            State::Leaving => "it is leaving",
        };
        status.conditions.push(Condition::new(old, HEALTHY, state == State::Ready, &format!("{state:?}"), message));
        status.conditions.extend(members.networks.get(name).map(|network| match network {
            Ok(_) => Condition::new(old, clusterset::CONDITION, true, "Connected", ""),
            Err(clash) => Condition::new(
                old,
                clusterset::CONDITION,
                false,
                "RangesOverlap",
                &format!("it shares no Services: {clash}"),
            ),
        }));
        if let Some(report) = report {
            status.version.insert("kubernetes".into(), report.version.chars().take(64).collect());
            status.properties = properties(report);
            if !report.orphans.is_empty() {
                let message =
                    format!("it keeps objects that the hub no longer manages: {:.4000}", report.orphans.join(", "));
                status.conditions.push(Condition::new(old, "ObjectsManaged", false, "Orphans", &message));
            }
            if !report.kept_claims.is_empty() {
                let message = format!("it keeps claims that no pod uses: {:.4000}", report.kept_claims.join(", "));
                status.conditions.push(Condition::new(old, "ClaimsUsed", false, "KeptClaims", &message));
            }
        }
        status
    }

    pub(super) async fn sync_member(&self, name: &str, writer: &Writer) -> Outcome {
        let fleet = self.fleet();
        self.sync_network(name, writer).await?;
        let Some(profile) = self.profiles.named(NAMESPACE, name) else { return Ok(Next::Done) };
        let state = fleet.state(name);
        if (state == State::Leaving) != profile.is_terminating() {
            return Ok(Next::After(MONITOR_INTERVAL));
        }
        let old: ProfileStatus = status(&profile);
        let new = self.profile_status(name, state, &old.conditions);
        if new != old {
            writer.update_status(&with(profile.to_mut(), "status", &new)).await?;
            for condition in new.conditions.iter().filter(|condition| !old.conditions.contains(condition)) {
                if let Some(reason) = ["Lost", "Held", "RangesOverlap"].into_iter().find(|it| *it == condition.reason) {
                    self.recorder.record(&**profile, Severity::Warning, reason, &condition.message);
                }
            }
        } else if state == State::Leaving {
            return self.release(&profile, writer).await;
        }
        Ok(Next::Done)
    }

    /// The member's rights go first, and its namespace last: an at-most-one Work must outlast the member's Lease.
    async fn release(&self, profile: &ClusterProfile, writer: &Writer) -> Outcome {
        let (client, name, namespace) = (writer.client(), profile.name(), member_namespace(profile.name()));
        for binding in self.bindings.within(&namespace) {
            writer.delete(&*binding).await?;
        }
        if !self.works.within(&namespace).is_empty() {
            return Ok(Next::After(MONITOR_INTERVAL));
        }
        remove::<ServiceAccount>(client, &namespace, AGENT).await?;
        remove::<RoleBinding>(client, NAMESPACE, &format!("{name}:{AGENT}")).await?;
        remove::<Role>(client, NAMESPACE, name).await?;
        if let Some(namespace) = writer.read::<Namespace>("", &namespace).await? {
            if !namespace.is_terminating() {
                writer.delete(&namespace).await?;
            }
            return Ok(Next::After(MONITOR_INTERVAL * 2));
        }
        let mut released = profile.clone();
        released.set_finalizers(profile.finalizers().filter(|it| *it != FINALIZER).map(str::to_owned));
        writer.patch(profile, &released).await?;
        self.members.lock().leases.remove(name);
        Ok(Next::Done)
    }
}
