//! Where the requests of one level wait and sit: [`Queues`] behind a lock, with those who are to be told.

use std::sync::Arc;

use fairlead_api::time;
use fairlead_api::user::User;
use fairlead_sync::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::borrow::Demand;
use super::counts::Counts;
use super::level::{Level, Response};
use super::pacer::Permit;
use super::queues::{Arrival, Place, Queues, Ticket};
use super::schema::Schema;
use crate::registry::world::{Real, World as _};
use crate::request::Info;

/// Why a request is not served.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refused {
    /// No seat, and no queue with room.
    #[error("{0}")]
    NoRoom(&'static str),
    /// It has waited as long as it may.
    #[error("time-out")]
    NoTime,
    /// No FlowSchema fits, not even the catch-all.
    #[error("no-schema")]
    NoSchema,
}

/// The seats of a request; given back when dropped.
#[derive(Debug)]
pub(crate) struct Seat {
    hall: Arc<Hall>,
    ticket: Ticket,
    counts: Arc<Counts>,
    seats: u32,
    since: Instant,
    /// The permit of a paced write.
    pub(crate) permit: Option<Permit>,
}

/// Who waits: whom to tell, and whose request it is, for people who wonder.
#[derive(Debug)]
pub(super) struct Waiter {
    tell: oneshot::Sender<Ticket>,
    pub(super) schema: String,
    /// What tells its flow from others.
    pub(super) flow: String,
    /// When it came, by the wall clock.
    pub(super) came: time::Instant,
    pub(super) user: String,
    pub(super) info: Info,
}

/// A request that wants in.
#[derive(Clone, Copy, Debug)]
pub(super) struct Caller<'c> {
    pub(super) schema: &'c Schema,
    pub(super) info: &'c Info,
    pub(super) user: &'c User,
}

impl Caller<'_> {
    fn waiting(&self, tell: oneshot::Sender<Ticket>) -> Waiter {
        let Caller { schema, info, user } = *self;
        let (name, flow) = (schema.name.clone(), schema.distinguished(info, user).to_owned());
        Waiter { tell, schema: name, flow, came: Real.now(), user: user.name.clone(), info: info.clone() }
    }
}

#[derive(Debug)]
struct State {
    queues: Queues<Waiter>,
    demand: Demand,
}

/// See above.
#[derive(Debug)]
pub(super) struct Hall(Mutex<State>);

impl Hall {
    pub(super) fn new(level: &Level, seats: u32, now: Instant) -> Hall {
        Hall(Mutex::new(State { queues: Queues::new(level.response, seats, now), demand: Demand::new(now) }))
    }

    pub(super) fn set(&self, response: Response, now: Instant) {
        self.0.lock().queues.set(response, now);
    }

    pub(super) fn set_limit(&self, seats: u32, now: Instant) {
        self.change(now, |queues| queues.set_limit(seats, now));
    }

    pub(super) fn close_period(&self, now: Instant) -> (u32, f64) {
        self.0.lock().demand.close(now)
    }

    /// Looks at the queues; nobody comes or goes meanwhile.
    pub(super) fn look<R>(&self, see: impl FnOnce(&Queues<Waiter>) -> R) -> R {
        see(&self.0.lock().queues)
    }

    /// Changes the queues, and starts all that may start then.
    fn change<R>(&self, now: Instant, change: impl FnOnce(&mut Queues<Waiter>) -> R) -> R {
        let mut state = self.0.lock();
        let result = change(&mut state.queues);
        loop {
            let mut gone = Vec::new();
            for (who, ticket) in state.queues.dispatch(now) {
                gone.extend(who.tell.send(ticket).err());
            }
            if gone.is_empty() {
                break;
            }
            // Nobody waits for these any more: their seats are for others.
            gone.into_iter().for_each(|ticket| state.queues.finish(now, ticket));
        }
        let demand = state.queues.demand();
        state.demand.set(now, demand);
        result
    }

    pub(super) async fn enter(
        self: &Arc<Self>,
        counts: &Arc<Counts>,
        caller: Caller<'_>,
        seats: u32,
        deadline: Instant,
    ) -> Result<Seat, Refused> {
        let came = Instant::now();
        let flow = caller.schema.flow(caller.info, caller.user);
        let mut told = None;
        let arrival = self.change(came, |queues| {
            queues.arrive(came, flow, seats, || {
                let (tell, receiver) = oneshot::channel();
                told = Some(receiver);
                caller.waiting(tell)
            })
        });
        let ticket = match (arrival, told) {
            (Arrival::Started(ticket), _) => Ok(ticket),
            (Arrival::Waits(place), Some(told)) => {
                counts.in_queue.inc();
                counts.in_queue_seats.add(seats.into());
                Waiting { hall: self, place, told: Some(told), counts, seats }.wait(deadline).await
            }
            (Arrival::Waits(_), None) => unreachable!("who waits is to be told"),
            (Arrival::Refused(reason), _) => Err(Refused::NoRoom(reason)),
        };
        let since = Instant::now();
        match ticket {
            Ok(ticket) => {
                counts.sit(seats, since - came);
                Ok(Seat { hall: Arc::clone(self), ticket, counts: Arc::clone(counts), seats, since, permit: None })
            }
            Err(refused) => {
                counts.refuse(&refused.to_string(), since - came);
                Err(refused)
            }
        }
    }
}

/// A request in a queue. Dropped, it leaves, and if its seats come at that moment, it gives them back.
struct Waiting<'h> {
    hall: &'h Arc<Hall>,
    place: Place,
    told: Option<oneshot::Receiver<Ticket>>,
    counts: &'h Counts,
    seats: u32,
}

impl Waiting<'_> {
    async fn wait(mut self, deadline: Instant) -> Result<Ticket, Refused> {
        let told = self.told.as_mut().expect("it is taken only below");
        match timeout_at(deadline, told).await {
            Ok(Ok(ticket)) => {
                self.told = None;
                Ok(ticket)
            }
            _ => Err(Refused::NoTime),
        }
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.counts.in_queue.dec();
        self.counts.in_queue_seats.sub(self.seats.into());
        let Some(mut told) = self.told.take() else { return };
        let now = Instant::now();
        self.hall.change(now, |queues| {
            // Under the lock nobody is told, so it is one or the other.
            if !queues.leave(now, self.place)
                && let Ok(ticket) = told.try_recv()
            {
                queues.finish(now, ticket);
            }
        });
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        let now = Instant::now();
        self.counts.rise(self.seats, now.saturating_duration_since(self.since));
        let ticket = self.ticket;
        self.hall.change(now, |queues| queues.finish(now, ticket));
    }
}
