//! The fence's route on every member. Contacts only the given endpoints and the client URLs that they list.

use anyhow::{Context as _, Result, anyhow, bail};
use fairlead_etcd_client::pb;
use fairlead_store::base::config::Url;
use fairlead_store::base::config::etcd_settings::RELEASES_PARAMETER;
use fairlead_store::state::fence::{PATH, Report};
use futures::future::join_all;
use http::{Method, StatusCode};

use crate::etcd_flags::{Connection, Release};
use crate::role::doctor::sampling;
use crate::role::member::survey::{Outsider, Survey, label, survey};

const INVALID_TOKEN: &str = "invalid auth token";
const AUTH_NOT_ENABLED: &str = "authentication is not enabled";

pub(super) struct Remote {
    connection: Connection,
    pub(super) survey: Survey,
    token: Option<String>,
}

/// A member, and the URL at which it responded with its report, or why it did not.
pub(super) struct Seen {
    pub(super) member: pb::Member,
    pub(super) report: Result<(String, Report), String>,
}

enum Failure {
    /// Another member, or another attempt, may succeed.
    Transient(String),
    Final(String),
}

impl Remote {
    /// Fails if a member of another cluster responds at one of the URLs, as etcd does after a switch.
    pub(super) async fn open(connection: Connection) -> Result<Remote> {
        let survey = survey(&connection).await?;
        if let Some(Outsider { url, header: other, .. }) = survey.outsiders.first() {
            bail!(
                "nothing was changed: cluster {:x} responds at {url}, and cluster {:x} at another URL. If one is etcd, it may have \
                 acknowledged writes: switch the remaining members with --data-dir. Otherwise check --endpoints",
                other.cluster_id,
                survey.cluster_id
            );
        }
        let mut remote = Remote { connection, survey, token: None };
        remote.log_in().await?;
        Ok(remote)
    }

    async fn log_in(&mut self) -> Result<()> {
        let Some(credentials) = &self.connection.credentials else { return Ok(()) };
        let voters = self.survey.members.iter().filter(|it| !it.member.is_learner);
        let urls: Vec<String> = voters.filter_map(|it| it.healthy_url().cloned()).collect();
        let urls = if urls.is_empty() { self.connection.urls() } else { urls };
        self.token = match self.connection.client(&urls)?.authenticate(credentials).await {
            Err(error) if error.message().contains(AUTH_NOT_ENABLED) => None,
            token => Some(token.context("cannot log in")?),
        };
        Ok(())
    }

    /// Asks every member for its report, with its settings for each of `releases`.
    pub(super) async fn reports(&mut self, releases: &[Release]) -> Result<Vec<Seen>> {
        let releases = Vec::from_iter(releases.iter().map(Release::to_string)).join(",");
        let path = format!("{PATH}?{RELEASES_PARAMETER}={releases}");
        let mut responses = self.get_all(&path).await;
        let is_expired =
            |it: &Result<_, Failure>| matches!(it, Err(Failure::Final(text)) if text.contains(INVALID_TOKEN));
        if responses.iter().any(is_expired) {
            self.log_in().await?;
            responses = self.get_all(&path).await;
        }
        let seen = self.survey.members.iter().zip(responses).map(|(it, response)| {
            let report = match response {
                Ok(report) => Ok(report),
                // A member that is cut off does not know the login.
                Err(Failure::Final(reason)) if reason.contains(INVALID_TOKEN) => Err(reason),
                Err(Failure::Transient(reason)) => Err(reason),
                Err(Failure::Final(reason)) => bail!("{}: {reason}", label(&it.member)),
            };
            Ok(Seen { member: it.member.clone(), report })
        });
        seen.collect()
    }

    async fn get_all(&self, path: &str) -> Vec<Result<(String, Report), Failure>> {
        let get = async |at: usize| {
            let surveyed = &self.survey.members[at];
            let responded = surveyed.status.as_ref().ok().map(|(url, _)| std::slice::from_ref(url));
            let mut failure = Failure::Transient("it has not started".to_owned());
            for url in responded.unwrap_or(&surveyed.member.client_ur_ls) {
                failure = match self.call(url, Method::GET, path).await {
                    Ok(report) if report.member == surveyed.member.id => return Ok((url.clone(), report)),
                    Ok(_) => Failure::Transient(format!("another member responds at {url}")),
                    Err(failure) => failure,
                };
            }
            Err(failure)
        };
        join_all((0..self.survey.members.len()).map(get)).await
    }

    /// Sets or cancels the fence through the first of `seen` that can. Repeating either does no harm.
    pub(super) async fn change(&mut self, seen: &[Seen], method: Method) -> Result<Report> {
        // The operator may have taken longer to confirm than a token lasts.
        self.log_in().await?;
        let has_leader = |id| self.survey.members.iter().any(|it| it.member.id == id && it.healthy_url().is_some());
        let mut responding: Vec<_> = seen.iter().filter_map(|it| it.report.as_ref().ok()).collect();
        responding.sort_by_key(|(_, report)| !has_leader(report.member));
        let mut failures = Vec::new();
        for (url, _) in responding {
            match self.call(url, method.clone(), PATH).await {
                Ok(report) => return Ok(report),
                Err(Failure::Transient(reason)) => failures.push(reason),
                Err(Failure::Final(reason)) => bail!(reason),
            }
        }
        failures.extend(seen.iter().filter_map(|it| it.report.as_ref().err().cloned()));
        Err(anyhow!(failures.join("; ")))
    }

    async fn call(&self, url: &str, method: Method, path: &str) -> Result<Report, Failure> {
        // A change waits for a read and for a write.
        let limit = self.connection.request_timeout * if method == Method::GET { 1 } else { 3 };
        let connection = Connection { request_timeout: limit, ..self.connection.clone() };
        let mut request = http::Request::builder().method(method).uri(path);
        if let Some(token) = &self.token {
            request = request.header(http::header::AUTHORIZATION, token);
        }
        let sent = async { sampling::send(&Url::parse(url.trim_end_matches('/'))?, request, &connection).await };
        let (status, body) = sent.await.map_err(|error| Failure::Transient(format!("{url}: {error:#}")))?;
        let text = String::from_utf8_lossy(&body).trim().escape_debug().to_string();
        match status {
            StatusCode::OK => match serde_json::from_slice::<Report>(&body) {
                Ok(report) if report.cluster == self.survey.cluster_id => Ok(report),
                Ok(report) => Err(Failure::Final(format!("cluster {:x} responds at {url}", report.cluster))),
                Err(error) => Err(Failure::Final(format!("{url} sent no report: {error}"))),
            },
            StatusCode::NOT_FOUND => Err(Failure::Final(format!(
                "{url} is etcd, or an older release of Fairlead. Upgrade every member, or go back by hand; see docs/back-to-etcd.md"
            ))),
            StatusCode::FORBIDDEN => Err(Failure::Final(format!("{text}; this command needs the root role"))),
            StatusCode::CONFLICT => {
                Err(Failure::Final(format!("{text}, or go back by hand; see docs/back-to-etcd.md")))
            }
            _ => Err(Failure::Transient(format!("{url}: {text}"))),
        }
    }
}
