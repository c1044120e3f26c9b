//! The clients of the auth workload: one for each member, which logs in as recent users and reads and writes their keys.
//!
//! A client keeps a token for as long as the member accepts it, so it goes on using permissions that were revoked. The key of a
//! request shows the checker which user sent it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use fairlead_proto::etcd::etcdserverpb as pb;
use fairlead_task::SpawnBoxed as _;
use pb::auth_client::AuthClient;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::Operator;
use super::call::{connect, record, within};
use crate::history::admin::{self, ANONYMOUS_KEY, FOREIGN_KEY, OWN_KEY, register};
use crate::history::{Answer, Put, Range, Request, TxnDone};
use crate::model::random::Random;
use crate::record::Recorder;
use crate::traffic::etcd::token::{Token, needs_login};
use crate::traffic::etcd::{Lull, Seat, Session, Told};

const REQUEST_TIMEOUT: Duration = Duration::from_millis(400);
const PAUSE: Duration = Duration::from_millis(40);
/// Most requests are by one of this many newest users.
const RECENT: usize = 4;

/// Every user with every password that it has had or is about to get, oldest first. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Users(Arc<Mutex<Vec<(String, &'static str)>>>);

impl Users {
    pub(super) fn announce(&self, name: &str, password: &'static str) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push((name.to_owned(), password));
    }

    pub(super) fn all(&self) -> Vec<(String, &'static str)> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// Logs in, recorded. Returns the token.
pub(super) async fn login(recorder: &Recorder, seat: &Seat, name: &str, password: &str) -> Option<String> {
    let request = pb::AuthenticateRequest { name: name.to_owned(), password: password.to_owned() };
    let anonymous = Seat { token: Token::manual(), ..seat.clone() };
    let call = async {
        match within(AuthClient::new(connect(&anonymous)?).authenticate(request)).await {
            Ok(response) => Ok(Some(response.token)),
            Err(status) if status.message().contains("invalid user ID or password") => Ok(None),
            Err(status) => Err(status),
        }
    };
    let answer = |token: &Option<String>| Answer::Txn(TxnDone { succeeded: token.is_some(), answers: Vec::new() });
    record(recorder, seat.member, admin::login(name, password), call, answer).await.ok().flatten()
}

/// Starts the clients.
pub(super) fn start(operator: &Operator, users: &Users) -> anyhow::Result<JoinSet<()>> {
    let mut tasks = JoinSet::new();
    for seat in &operator.seats {
        let seat = Seat { token: Token::manual(), ..seat.clone() };
        let client = Client {
            session: Session::open(&operator.recorder, std::slice::from_ref(&seat), 0, true, REQUEST_TIMEOUT)?,
            random: Random::new(operator.seed ^ (seat.member << 48)),
            recorder: Arc::clone(&operator.recorder),
            tokens: BTreeMap::new(),
            seat,
        };
        tasks.spawn_boxed(client.run(users.clone(), operator.lull.clone()));
    }
    Ok(tasks)
}

struct Client {
    recorder: Arc<Recorder>,
    seat: Seat,
    session: Session,
    random: Random,
    /// By user.
    tokens: BTreeMap<String, String>,
}

impl Client {
    async fn run(mut self, users: Users, lull: Lull) {
        for round in 0u64.. {
            self.seat.standing.until_it_has_clients().await;
            lull.over().await;
            let user = self.choose_user(&users).await;
            let key = match &user {
                Some(name) => register(if self.random.chance(100) { FOREIGN_KEY } else { OWN_KEY }, name),
                None => register(ANONYMOUS_KEY, self.seat.member),
            };
            let request = match self.random.chance(400) {
                true => Request::Put(Put { key, value: format!("a{}.{round}", self.seat.member), ..Put::default() }),
                false => Request::Range(Range { key, ..Range::default() }),
            };
            self.seat.token.set(user.as_ref().and_then(|name| self.tokens.get(name)).map(String::as_str));
            if let (Told::Failed(failure), Some(name)) = (self.session.ask(request).await, user)
                && needs_login(&failure.message)
            {
                self.tokens.remove(&name);
            }
            sleep(PAUSE).await;
        }
    }

    /// A user that this client has a token of; `None` for an anonymous request.
    async fn choose_user(&mut self, users: &Users) -> Option<String> {
        let all = users.all();
        let from = if self.random.chance(200) { 0 } else { all.len().saturating_sub(RECENT) };
        let (name, password) = self.random.pick(&all[from..]).filter(|_| !self.random.chance(100))?;
        if !self.tokens.contains_key(name) || self.random.chance(100) {
            let token = login(&self.recorder, &self.seat, name, password).await;
            self.tokens.extend(token.map(|token| (name.clone(), token)));
        }
        self.tokens.contains_key(name).then(|| name.clone())
    }
}
