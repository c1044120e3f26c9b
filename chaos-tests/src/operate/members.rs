//! F-71: membership changes, each from the first call until the cluster has only started voters again.
//!
//! A change is sent through one voter after the other until a member list shows it. A member that must not serve any more, or
//! not yet, is sent writes and linearizable reads; the checkers of I-44 and I-49 look at what came of them.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use fairlead_etcd_client::Channel;
use fairlead_proto::etcd::etcdserverpb as pb;
use futures::future::{BoxFuture, join_all};
use pb::cluster_client::ClusterClient;
use pb::maintenance_client::MaintenanceClient;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use super::call::{AUDIT_WITHIN, RETRY_AFTER, barrier, connect, note, record, until_serving, within};
use super::{Machines, Operator};
use crate::fault::{Spec, figures};
use crate::history::admin::{self, FIRST_URL, LEARNER, PEER_URL, ROLE, SECOND_URL, VOTER, register};
use crate::history::{Answer, Figures, Put, Range, Request};
use crate::traffic::etcd::{Seat, Session, Stage};

/// How long a member that must not serve is sent requests, and how long each waits.
const PROBE_FOR: Duration = Duration::from_millis(900);
const PROBE_TIMEOUT: Duration = Duration::from_millis(400);
/// Time for the links to be cut before the isolation is recorded.
const CUT_TAKES: Duration = Duration::from_millis(30);
/// How long a learner's status is polled. With auth enabled it never comes, because a learner takes no login.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(5);
const RESTART_EVERY: Duration = Duration::from_millis(300);

/// What the scripts know of the members.
pub(super) struct State {
    /// Each member's address.
    addresses: Vec<usize>,
    /// The two peer URLs of each address; empty until the first change.
    urls: Vec<[String; 2]>,
}

impl State {
    pub(super) fn new(members: usize) -> State {
        State { addresses: (0..members).collect(), urls: Vec::new() }
    }

    fn urls(&self, member: usize) -> &[String; 2] {
        &self.urls[self.addresses[member]]
    }

    /// The index of a listed member: by its name, or by its URL if it has not started yet.
    fn index(&self, listed: &pb::Member) -> Option<usize> {
        let named = listed.name.strip_prefix('n').and_then(|number| number.parse::<usize>().ok()?.checked_sub(1));
        let has_url = |member: &usize| self.urls(*member).iter().any(|url| listed.peer_ur_ls.contains(url));
        named.filter(|member| *member < self.addresses.len()).or_else(|| (0..self.addresses.len()).rfind(has_url))
    }

    fn find<'l>(&self, list: &'l [pb::Member], member: usize) -> Option<&'l pb::Member> {
        list.iter().find(|listed| self.index(listed) == Some(member))
    }

    fn registers(&self, list: &[pb::Member]) -> Answer {
        admin::listed(list.iter().flat_map(|listed| {
            let index = self.index(listed);
            let name = index.map_or_else(|| format!("unknown-{:x}", listed.id), |index| (index + 1).to_string());
            let urls = listed.peer_ur_ls.join(",");
            let url = match index.and_then(|index| self.urls(index).iter().position(|known| *known == urls)) {
                Some(which) => [FIRST_URL, SECOND_URL][which].to_owned(),
                None => urls,
            };
            let role = if listed.is_learner { LEARNER } else { VOTER };
            [(register(ROLE, &name), role.to_owned()), (register(PEER_URL, &name), url)]
        }))
    }

    /// A member's list after a linearizable read, recorded.
    async fn current_list(&self, operator: &Operator, seat: &Seat) -> Result<Vec<pb::Member>, Status> {
        let read = async {
            let channel = connect(seat)?;
            barrier(&channel).await?;
            local_list(channel).await
        };
        record(&operator.recorder, seat.member, admin::listing(admin::MEMBERS), read, |list| self.registers(list)).await
    }
}

async fn local_list(channel: Channel) -> Result<Vec<pb::Member>, Status> {
    Ok(within(ClusterClient::new(channel).member_list(pb::MemberListRequest::default())).await?.members)
}

/// One call of the Cluster service.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Call {
    Add {
        learner: bool,
    },
    Promote,
    /// To the URL with this index.
    Update(usize),
    Remove,
}

struct Script<'a> {
    operator: &'a Operator,
    machines: &'a dyn Machines,
    state: &'a mut State,
    fault: u64,
    /// Calls that were sent.
    calls: u64,
    /// Requests to members that must not serve.
    probes: u64,
    /// Times that a removed or wiped member had exited by itself.
    exits: u64,
}

/// Carries out a membership change.
pub(super) async fn change(
    operator: &Operator,
    machines: &dyn Machines,
    state: &mut State,
    fault: u64,
    operation: &Spec,
) -> anyhow::Result<Figures> {
    let mut script = Script::new(operator, machines, state, fault);
    let member = match *operation {
        Spec::AddVoter => {
            let member = script.add(false, None).await?;
            script.admit(member).await?
        }
        Spec::AddLearner { isolate, promote } => {
            let member = script.add(true, None).await?;
            keep_running(machines, member, script.until_caught_up(member)).await?;
            if isolate {
                script.isolate_with_leader(member).await?;
            }
            if promote { script.promote(member).await? } else { script.remove(member).await? }
        }
        Spec::UpdatePeerUrl { leader } => script.update(script.choose(leader).await?).await?,
        Spec::RemoveMember { leader } => {
            ensure!(operator.voters().len() > 1, "the last voter cannot be removed");
            script.remove(script.choose(leader).await?).await?
        }
        Spec::ReplaceMember { leader } => script.replace(script.choose(leader).await?).await?,
        Spec::Archive { .. } | Spec::ArchiveOutage { .. } => bail!("an archive needs real processes"),
        Spec::Firewall(_) => bail!("a firewall needs real processes"),
        _ => bail!("it is no membership change"),
    };
    Ok(figures([
        ("member", member as u64 + 1),
        ("voters", operator.voters().len() as u64),
        ("calls", script.calls),
        ("probes", script.probes),
        ("exits", script.exits),
    ]))
}

/// Adds a learner for the time of `work`.
pub(super) async fn with_learner(
    operator: &Operator,
    machines: &dyn Machines,
    state: &mut State,
    fault: u64,
    work: BoxFuture<'_, anyhow::Result<Figures>>,
) -> anyhow::Result<Figures> {
    let mut script = Script::new(operator, machines, state, fault);
    let member = script.add(true, None).await?;
    keep_running(machines, member, script.until_caught_up(member)).await?;
    let figures = work.await?;
    script.send(member, Call::Remove).await?;
    script.seat(member).standing.set(Stage::Gone);
    machines.stop(member).await?;
    Ok(figures)
}

/// Restarts a joining member whenever it has exited, until `work` is done.
async fn keep_running<T>(
    machines: &dyn Machines,
    member: usize,
    work: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    let restarting = async {
        loop {
            machines.start(member).await?;
            sleep(RESTART_EVERY).await;
        }
    };
    tokio::select! { biased; failed = restarting => failed, done = work => done }
}

async fn status(seat: &Seat) -> Result<pb::StatusResponse, Status> {
    let status = async { within(MaintenanceClient::new(connect(seat)?).status(pb::StatusRequest {})).await };
    timeout(PROBE_TIMEOUT, status).await.map_err(|_| Status::deadline_exceeded("no status in time"))?
}

/// The leader and how far it has applied.
pub(super) async fn leader(operator: &Operator) -> (usize, u64) {
    loop {
        let voters = operator.voters();
        let statuses = join_all(voters.iter().map(|seat| status(seat))).await;
        let leading = voters.iter().zip(statuses).filter_map(|(seat, status)| {
            let status = status.ok().filter(|it| it.header.is_some_and(|header| header.member_id == it.leader))?;
            Some((status.raft_term, seat.member as usize - 1, status.raft_applied_index))
        });
        if let Some((_, leader, applied)) = leading.max() {
            return (leader, applied);
        }
        sleep(RETRY_AFTER).await;
    }
}

impl<'a> Script<'a> {
    fn new(operator: &'a Operator, machines: &'a dyn Machines, state: &'a mut State, fault: u64) -> Script<'a> {
        state.urls = (0..operator.seats.len()).map(|address| machines.peer_urls(address)).collect();
        Script { operator, machines, state, fault, calls: 0, probes: 0, exits: 0 }
    }

    fn seat(&self, member: usize) -> &Seat {
        &self.operator.seats[member]
    }

    /// The leader, or else the oldest voter.
    async fn choose(&self, leader: bool) -> anyhow::Result<usize> {
        Ok(if leader { self::leader(self.operator).await.0 } else { self.operator.voter(0)?.member as usize - 1 })
    }

    /// Sends a call until a member list shows its effect, and returns that list.
    async fn send(&mut self, member: usize, call: Call) -> anyhow::Result<Vec<pb::Member>> {
        let (mut turn, mut acknowledged) = (self.fault as usize, false);
        loop {
            let seat = self.operator.voter(turn)?;
            turn += 1;
            match self.state.current_list(self.operator, seat).await {
                Ok(list) if self.shows(&list, member, call) => return Ok(list),
                Ok(list) if !acknowledged => {
                    let id = self.state.find(&list, member).map_or(0, |listed| listed.id);
                    self.calls += 1;
                    acknowledged = self.send_once(seat, member, id, call).await.is_ok();
                }
                Ok(_) => {}
                // There may be no quorum until the voter that was added has started.
                Err(_) if matches!(call, Call::Add { .. }) => {
                    let list = local_list(connect(seat)?).await.unwrap_or_default();
                    if self.shows(&list, member, call) {
                        return Ok(list);
                    }
                }
                Err(_) => {}
            }
            if !acknowledged {
                sleep(2 * RETRY_AFTER).await;
            }
            sleep(RETRY_AFTER).await;
        }
    }

    fn shows(&self, list: &[pb::Member], member: usize, call: Call) -> bool {
        let listed = self.state.find(list, member);
        match call {
            Call::Add { .. } => listed.is_some(),
            Call::Promote => listed.is_some_and(|listed| !listed.is_learner),
            Call::Update(url) => listed.is_some_and(|it| it.peer_ur_ls == self.state.urls(member)[url..=url]),
            Call::Remove => listed.is_none(),
        }
    }

    async fn send_once(&self, seat: &Seat, member: usize, id: u64, call: Call) -> Result<(), Status> {
        let (role, url) = (register(ROLE, member + 1), register(PEER_URL, member + 1));
        let writes = match call {
            Call::Add { learner } => vec![(role, Some(if learner { LEARNER } else { VOTER })), (url, Some(FIRST_URL))],
            Call::Promote => vec![(role, Some(VOTER))],
            Call::Update(which) => vec![(url, Some([FIRST_URL, SECOND_URL][which]))],
            Call::Remove => vec![(role, None), (url, None)],
        };
        let urls = |which: usize| vec![self.state.urls(member)[which].clone()];
        let mut stub = ClusterClient::new(connect(seat)?);
        let sending = async {
            match call {
                Call::Add { learner } => {
                    let request = pb::MemberAddRequest { peer_ur_ls: urls(0), is_learner: learner };
                    within(stub.member_add(request)).await.map(drop)
                }
                Call::Promote => within(stub.member_promote(pb::MemberPromoteRequest { id })).await.map(drop),
                Call::Update(which) => {
                    within(stub.member_update(pb::MemberUpdateRequest { id, peer_ur_ls: urls(which) })).await.map(drop)
                }
                Call::Remove => within(stub.member_remove(pb::MemberRemoveRequest { id })).await.map(drop),
            }
        };
        record(&self.operator.recorder, seat.member, admin::change(writes), sending, |()| Answer::Done).await
    }

    /// Adds the next spare member, at its own address or the given one.
    async fn add(&mut self, learner: bool, address: Option<usize>) -> anyhow::Result<usize> {
        let spare = self.operator.seats.iter().position(|seat| seat.standing.get() == Stage::Spare);
        let member = spare.context("no spare member is left")?;
        self.state.addresses[member] = address.unwrap_or(member);
        let list = self.send(member, Call::Add { learner }).await?;
        let peers = list.iter().filter_map(|listed| Some((self.state.index(listed)?, listed.peer_ur_ls.first()?)));
        let peers: Vec<String> = peers.map(|(index, url)| format!("n{}={url}", index + 1)).collect();
        self.machines.prepare_join(member, self.state.addresses[member], &peers.join(","));
        self.seat(member).standing.set(Stage::Joining);
        Ok(member)
    }

    /// Waits until a new voter serves, and gives it clients.
    async fn admit(&self, member: usize) -> anyhow::Result<usize> {
        let serving = async {
            until_serving(self.seat(member)).await;
            Ok(())
        };
        keep_running(self.machines, member, serving).await?;
        self.seat(member).standing.set(Stage::Voter);
        Ok(member)
    }

    async fn until_caught_up(&self, learner: usize) -> anyhow::Result<()> {
        let (_, applied) = leader(self.operator).await;
        let until = Instant::now() + CATCH_UP_WITHIN;
        while Instant::now() < until
            && !status(self.seat(learner)).await.is_ok_and(|status| status.raft_applied_index >= applied)
        {
            sleep(RETRY_AFTER).await;
        }
        Ok(())
    }

    async fn promote(&mut self, member: usize) -> anyhow::Result<usize> {
        keep_running(self.machines, member, self.send(member, Call::Promote)).await?;
        self.admit(member).await
    }

    /// Cuts the leader and a learner off from the other voters: together they must serve nothing.
    async fn isolate_with_leader(&mut self, learner: usize) -> anyhow::Result<()> {
        ensure!(self.operator.voters().len() > 1, "a single voter is a quorum by itself");
        let (leader, _) = leader(self.operator).await;
        let side = [leader, learner];
        self.machines.isolate(self.fault, &side);
        sleep(CUT_TAKES).await;
        let isolated = admin::member_list(side.map(|member| member as u64 + 1));
        note(&self.operator.recorder, admin::change([(admin::ISOLATED.to_owned(), Some(isolated.as_str()))]));
        let probed = self.probe(leader).await;
        note(&self.operator.recorder, admin::change([(admin::ISOLATED.to_owned(), None)]));
        self.machines.reconnect(self.fault, &side);
        probed
    }

    /// Gives a member the other of its two peer URLs.
    async fn update(&mut self, member: usize) -> anyhow::Result<usize> {
        for turn in 0.. {
            if let Ok(list) = self.state.current_list(self.operator, self.operator.voter(turn)?).await {
                let other = usize::from(self.shows(&list, member, Call::Update(0)));
                self.send(member, Call::Update(other)).await?;
                break;
            }
            sleep(RETRY_AFTER).await;
        }
        Ok(member)
    }

    /// Removes a running member, then restarts it on its data.
    async fn remove(&mut self, member: usize) -> anyhow::Result<usize> {
        // A learner never had clients.
        let standing = self.seat(member).standing.clone();
        if standing.is_voter() {
            standing.set(Stage::Leaving);
        }
        self.send(member, Call::Remove).await?;
        self.probe(member).await?;
        standing.set(Stage::Gone);
        self.exits += u64::from(!self.machines.stop(member).await?);
        self.run_briefly(member).await?;
        Ok(member)
    }

    /// A member loses its disk and is started as before, by mistake. Then it is removed, and a learner takes its place.
    async fn replace(&mut self, member: usize) -> anyhow::Result<usize> {
        ensure!(self.operator.voters().len() > 2, "the other voters would be no quorum");
        self.seat(member).standing.set(Stage::Wiped);
        self.machines.stop(member).await?;
        self.machines.wipe(member).await?;
        note(&self.operator.recorder, admin::change([(register(admin::WIPED, member + 1), Some(admin::SET))]));
        self.run_briefly(member).await?;
        self.send(member, Call::Remove).await?;
        self.seat(member).standing.set(Stage::Gone);
        let address = self.machines.can_reuse_addresses().then_some(self.state.addresses[member]);
        let successor = self.add(true, address).await?;
        // A promotion is rejected until the learner has caught up, which is tested by not waiting for that.
        self.promote(successor).await
    }

    async fn run_briefly(&mut self, member: usize) -> anyhow::Result<()> {
        self.machines.start(member).await?;
        self.probe(member).await?;
        self.exits += u64::from(!self.machines.stop(member).await?);
        Ok(())
    }

    /// Sends writes and linearizable reads to one member, side by side.
    async fn probe(&mut self, member: usize) -> anyhow::Result<()> {
        let (recorder, seat, until) = (&self.operator.recorder, self.seat(member), Instant::now() + PROBE_FOR);
        let key = format!("membership/{}", self.fault);
        let client = async |writes: bool| {
            let (mut session, mut sent) =
                (Session::open(recorder, std::slice::from_ref(seat), 0, true, PROBE_TIMEOUT)?, 0);
            while Instant::now() < until {
                let (key, value) = (key.clone(), format!("m{}.{sent}", session.number()));
                let request = match writes {
                    true => Request::Put(Put { key, value, ..Put::default() }),
                    false => Request::Range(Range { key, ..Range::default() }),
                };
                session.ask(request).await;
                sent += 1;
                sleep(2 * RETRY_AFTER).await;
            }
            anyhow::Ok(sent)
        };
        let (reads, writes) = tokio::join!(biased; client(false), client(true));
        self.probes += reads? + writes?;
        Ok(())
    }
}

/// Records every voter's member list, if the members were changed.
pub(super) async fn audit(operator: &Operator, state: &State) {
    for seat in operator.voters().into_iter().filter(|_| !state.urls.is_empty()) {
        let listing = async {
            while state.current_list(operator, seat).await.is_err() {
                sleep(RETRY_AFTER).await;
            }
        };
        // The checker reports a list that is missing.
        timeout(AUDIT_WITHIN, listing).await.ok();
    }
}
