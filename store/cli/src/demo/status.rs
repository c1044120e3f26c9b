//! What each member says of itself, and what that means for writes.

use std::time::Duration;

use fairlead_chaos_tests::cluster::process::{Cluster, State};
use fairlead_etcd_client::{Client, Options, pb};
use fairlead_store_health::{Health, Quorum};
use futures::future::join_all;
use tokio::time::timeout;

/// How long to wait for a running member's status. On a busy machine a late member must not be taken for a lost one.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// How long to wait for a starting member, which may not respond until it has a quorum.
const STARTING_ANSWER_WITHIN: Duration = Duration::from_millis(500);

/// A client of each member, by name.
pub struct Clients(Vec<(String, Client)>);

impl Clients {
    /// # Errors
    /// When a member's URL cannot be used.
    pub fn of(cluster: &Cluster) -> anyhow::Result<Self> {
        let tls = cluster.certificates().map(|certificates| certificates.tls().clone());
        let client = |url| Client::connect([url], Options { tls: tls.clone(), ..Options::default() });
        let all = cluster.members().iter().map(|member| Ok((member.name().to_owned(), client(member.client_url())?)));
        Ok(Clients(all.collect::<anyhow::Result<_>>()?))
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Client> {
        self.0.iter().map(|(_, client)| client)
    }

    pub(crate) fn except(&self, member: &str) -> impl Iterator<Item = &Client> {
        self.0.iter().filter(move |(name, _)| name != member).map(|(_, client)| client)
    }

    /// Asks all members at once.
    pub async fn ask(&self, cluster: &Cluster) -> Report {
        let ask = async |(name, client): &(String, Client)| {
            let member = cluster.member(name).ok();
            let state = member.map_or(State::Stopped, |member| member.state());
            // A stopped or paused process cannot answer, so it is not waited for.
            let answer = match state {
                State::Running => timeout(ANSWER_WITHIN, client.status()).await.ok(),
                State::Starting => timeout(STARTING_ANSWER_WITHIN, client.status()).await.ok(),
                State::Paused | State::Stopped => None,
            };
            Row {
                name: name.clone(),
                state,
                pid: member.filter(|_| state != State::Stopped).and_then(|member| member.pid()),
                url: member.map(|member| member.client_url()).unwrap_or_default(),
                status: answer.and_then(Result::ok),
            }
        };
        let faults = cluster.links().faults();
        let cut = faults.into_iter().map(|(from, to, _)| (from, to)).collect();
        Report { rows: join_all(self.0.iter().map(ask)).await, cut }
    }
}

pub(crate) struct Row {
    pub(crate) name: String,
    pub(crate) state: State,
    pid: Option<u32>,
    url: String,
    status: Option<pb::StatusResponse>,
}

impl Row {
    fn leads_in(&self) -> Option<u64> {
        let status = self.status.as_ref()?;
        (status.leader == status.header.as_ref()?.member_id).then_some(status.raft_term)
    }

    fn role(&self) -> &'static str {
        match &self.status {
            None => "-",
            Some(_) if self.leads_in().is_some() => "leader",
            Some(status) if status.is_learner => "learner",
            Some(status) if status.leader == 0 => "no leader",
            Some(_) => "follower",
        }
    }

    fn state(&self) -> &'static str {
        match (self.state, &self.status) {
            (State::Running, None) => "silent",
            (state, _) => super::describe(state),
        }
    }

    /// Term, revision, index and size as text; dashes when it does not answer.
    fn figures(&self) -> [String; 4] {
        let Some(status) = &self.status else { return std::array::from_fn(|_| "-".to_owned()) };
        let revision = status.header.as_ref().map_or(0, |header| header.revision);
        [
            status.raft_term.to_string(),
            revision.to_string(),
            status.raft_index.to_string(),
            format!("{}KiB", status.db_size / 1024),
        ]
    }
}

/// All members at one time.
pub struct Report {
    pub(crate) rows: Vec<Row>,
    /// Directed links that carry nothing.
    cut: Vec<(String, String)>,
}

impl Report {
    /// Who leads in the newest term.
    pub fn leader(&self) -> Option<(&str, u64)> {
        let leading = self.rows.iter().filter_map(|row| Some((row.leads_in()?, row.name.as_str())));
        leading.max().map(|(term, name)| (name, term))
    }

    /// For people.
    pub(crate) fn table(&self) -> String {
        let mut lines = vec![format!(
            "  {:<8}{:<10}{:<11}{:<6}{:<10}{:<10}{:<10}{:<9}{}",
            "member", "state", "role", "term", "revision", "index", "size", "pid", "client URL"
        )];
        for row in &self.rows {
            let [term, revision, index, size] = row.figures();
            let pid = row.pid.map_or("-".to_owned(), |pid| pid.to_string());
            let (state, role) = (row.state(), row.role());
            lines.push(format!(
                "  {:<8}{state:<10}{role:<11}{term:<6}{revision:<10}{index:<10}{size:<10}{pid:<9}{}",
                row.name, row.url
            ));
        }
        lines.join("\n")
    }

    /// For programs: a line a member.
    pub(crate) fn lines(&self) -> impl Iterator<Item = String> {
        self.rows.iter().map(|row| {
            let [term, revision, index, size] = row.figures();
            let pid = row.pid.map_or("-".to_owned(), |pid| pid.to_string());
            let (name, state, role, url) = (&row.name, row.state(), row.role().replace(' ', "-"), &row.url);
            format!(
                "{name} state={state} role={role} term={term} revision={revision} index={index} size={size} pid={pid} url={url}"
            )
        })
    }

    /// Who leads with how many members; `Err` unless that is a majority.
    pub(crate) fn quorum(&self) -> Result<String, String> {
        let members = self.rows.len();
        let quorum = members / 2 + 1;
        let answering = self.rows.iter().filter(|row| row.status.is_some()).count();
        match self.leader().map(|(leader, term)| (leader, term, self.reached_by(leader))) {
            Some((leader, term, reached)) if reached >= quorum => {
                Ok(format!("{leader} leads in term {term} with {reached} of {members} members"))
            }
            Some((leader, _, reached)) => Err(format!(
                "{leader} still reports itself as leader, with {reached} of {members} members (a majority is {quorum})"
            )),
            None => Err(format!("no leader; {answering} of {members} members respond, a majority is {quorum}")),
        }
    }

    /// Whether the store accepts writes.
    pub fn health(&self) -> Health {
        // A member that is cut off may still have an alarm that the others have cleared.
        let current = self.rows.iter().filter(|row| self.leader().is_some_and(|(leader, _)| leader == row.name));
        let errors = current.flat_map(|row| &row.status).flat_map(|status| &status.errors).map(String::as_str);
        let name = |id| {
            let has_id = |row: &&Row| row.status.iter().flat_map(|it| &it.header).any(|it| it.member_id == id);
            self.rows.iter().find(has_id).map(|row| row.name.clone())
        };
        Health::of(self.quorum().map_or_else(Quorum::Lost, |_| Quorum::Present), Ok(errors.collect()), &name)
    }

    /// The leader, if a majority follows it.
    pub fn leader_of_quorum(&self) -> Option<&str> {
        self.leader().filter(|_| self.quorum().is_ok()).map(|(name, _)| name)
    }

    /// Whether writes can succeed, in a sentence; `Err` when they cannot.
    pub fn verdict(&self) -> Result<String, String> {
        let cut = match self.cut.as_slice() {
            [] => String::new(),
            cut => format!("; cut: {}", cut.iter().map(|(a, b)| format!("{a}→{b}")).collect::<Vec<_>>().join(" ")),
        };
        let (Ok(quorum) | Err(quorum), health) = (self.quorum(), self.health());
        match (&health, health.remedy()) {
            (Health::Writable, _) => Ok(format!("{quorum}: writes succeed{cut}")),
            (Health::Refusing(_), Some(remedy)) => {
                Err(format!("{quorum}, but writes are refused: {}; see {}{cut}", health.cause(), remedy.runbook))
            }
            _ => Err(format!("{quorum}: writes wait{cut}")),
        }
    }

    /// Whether any part of the cluster can elect: enough members answer, and enough of them reach each other.
    pub(crate) fn has_majority(&self) -> bool {
        self.rows.iter().any(|row| row.status.is_some() && self.reached_by(&row.name) > self.rows.len() / 2)
    }

    /// Whether `member`, or any member for `None`, will have a majority once those that are starting have started.
    pub(crate) fn expects_majority(&self, member: Option<&str>) -> bool {
        let alive = || self.rows.iter().filter(|row| matches!(row.state, State::Running | State::Starting));
        let peers = |row: &Row| alive().filter(|peer| self.is_linked(&row.name, &peer.name)).count();
        alive().any(|row| member.is_none_or(|member| member == row.name) && peers(row) > self.rows.len() / 2)
    }

    fn is_linked(&self, a: &str, b: &str) -> bool {
        !self.cut.iter().any(|(from, to)| (from == a && to == b) || (from == b && to == a))
    }

    /// Members that answer and whose links to and from `leader` are whole, itself included.
    fn reached_by(&self, leader: &str) -> usize {
        self.rows.iter().filter(|row| row.status.is_some() && self.is_linked(leader, &row.name)).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(name: &str, state: State, id: u64, leader: u64, term: u64) -> Row {
        let header = pb::ResponseHeader { member_id: id, revision: 9, ..Default::default() };
        let status = pb::StatusResponse { header: Some(header), leader, raft_term: term, ..Default::default() };
        let answers = state == State::Running;
        Row {
            name: name.to_owned(),
            state,
            pid: Some(7),
            url: "http://a".to_owned(),
            status: answers.then_some(status),
        }
    }

    #[test]
    fn the_verdict_says_whether_writes_succeed_and_why() {
        let mut report = Report {
            rows: vec![
                row("n1", State::Running, 1, 1, 3),
                row("n2", State::Running, 2, 1, 3),
                row("n3", State::Stopped, 3, 0, 0),
            ],
            cut: Vec::new(),
        };
        assert_eq!(report.verdict().unwrap(), "n1 leads in term 3 with 2 of 3 members: writes succeed");
        report.cut = vec![("n1".to_owned(), "n2".to_owned())];
        assert!(report.verdict().unwrap_err().starts_with("n1 still reports itself as leader, with 1 of 3 members"));
        report.rows[0] = row("n1", State::Paused, 1, 1, 3);
        report.rows[1] = row("n2", State::Running, 2, 0, 4);
        assert!(report.verdict().unwrap_err().starts_with("no leader; 1 of 3 members respond"));
        assert!(report.lines().nth(1).unwrap().starts_with("n2 state=running role=no-leader term=4 revision=9"));
        assert_eq!(report.table().lines().count(), 4);
    }

    #[test]
    fn writes_do_not_succeed_under_an_alarm() {
        let mut rows = vec![row("n1", State::Running, 1, 1, 3), row("n2", State::Running, 2, 1, 3)];
        rows[0].status.as_mut().unwrap().errors.push("memberID:2 alarm:NOSPACE".to_owned());
        let report = Report { rows, cut: Vec::new() };
        let verdict = report.verdict().unwrap_err();
        assert!(verdict.contains("writes are refused: member n2 has the alarm NOSPACE"), "{verdict}");
        assert_eq!(report.leader_of_quorum(), Some("n1"));
    }

    #[test]
    fn a_starting_member_expects_a_majority_only_of_processes_that_it_reaches() {
        let report = |second| {
            let rows = [("n1", State::Starting), ("n2", second), ("n3", State::Stopped)];
            Report { rows: rows.map(|(name, state)| row(name, state, 1, 0, 1)).into(), cut: Vec::new() }
        };
        let states = [State::Stopped, State::Paused, State::Starting, State::Running];
        assert_eq!(states.map(|state| report(state).expects_majority(Some("n1"))), [false, false, true, true]);
        let cut = Report { cut: vec![("n2".to_owned(), "n1".to_owned())], ..report(State::Running) };
        assert!(!cut.expects_majority(None));
    }

    #[test]
    fn of_two_that_say_they_lead_the_newer_term_counts() {
        let rows = vec![row("n1", State::Running, 1, 1, 3), row("n2", State::Running, 2, 2, 4)];
        assert_eq!(Report { rows, cut: Vec::new() }.leader(), Some(("n2", 4)));
    }
}
