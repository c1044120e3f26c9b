//! Priority and fairness: whose turn it is when there are more requests than seats.
//!
//! ```text
//! request ─▶ first FlowSchema that fits ─▶ priority level ─┬─ exempt: goes on
//!                                                          ├─ seats free: goes on, with as many as it is wide
//!                                                          ├─ waits in one of its flow's queues
//!                                                          └─ 429: no room there, or it has waited too long
//! ```
//! `queues` and `borrow` are the heart; [`FlowControl`] is the door; [`Feed`] follows the objects that configure it.
//! Promises: a flow that floods gets 429, others of its level do not; levels never take what others do not lend.
//! Source: apiserver `pkg/util/flowcontrol`, `pkg/server/filters/{priority-and-fairness,maxinflight}.go`.

mod borrow;
mod counts;
mod dump;
mod feed;
mod in_flight;
mod level;
mod pacer;
mod queues;
mod schema;
mod seat;
mod urgency;
mod width;
mod window;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use fairlead_api::object::Object;
use fairlead_api::user::User;
use fairlead_apiserver_base::pacing::HOLD_MAX;
use fairlead_sync::RwLock;
use tokio::time::{Instant, timeout};

use crate::metrics;
use crate::request::Info;
use counts::Counts;
use level::{Level, Seats, divide};
use pacer::{Pacer, QueueLimits};
use schema::Schema;
use seat::{Caller, Hall};

pub(crate) use feed::Feed;
pub(crate) use in_flight::InFlight;
pub(crate) use in_flight::is_read;
pub(crate) use seat::{Refused, Seat};
pub(crate) use urgency::Urgency;
pub(crate) use width::{Sizes, Stored};

/// How many requests are let through at a time.
#[derive(Clone, Debug)]
pub(crate) enum Admission {
    /// By priority and fairness.
    Fair(Arc<FlowControl>),
    /// By their number alone.
    Counted(Arc<InFlight>),
}

/// A level and its queues.
#[derive(Clone, Debug)]
struct Entry {
    level: Level,
    seats: Seats,
    hall: Arc<Hall>,
    /// As many seats again, for leader elections while `hall` is full.
    spare: Arc<Hall>,
    pacer: Arc<Pacer>,
}

/// All that is configured; replaced as a whole.
#[derive(Clone, Debug, Default)]
struct Config {
    /// By precedence, then name.
    schemas: Vec<(Schema, Arc<Counts>)>,
    levels: HashMap<String, Entry>,
}

/// What a request is taken for, as its answer's headers say.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Class {
    /// The uid of the FlowSchema.
    pub schema_uid: String,
    /// The uid of the PriorityLevelConfiguration.
    pub level_uid: String,
}

/// See above.
#[derive(Debug)]
pub(crate) struct FlowControl {
    /// Seats of the whole server.
    total: u32,
    config: RwLock<Arc<Config>>,
    sizes: Arc<dyn Sizes>,
    metrics: metrics::Flow,
}

/// The catch-all schema and its level: there is always one that fits.
const CATCH_ALL: &str = "catch-all";

/// The rejection of an Event whose client floods.
pub(crate) const SHED: Refused = Refused::NoRoom("overload");

/// The paced writes that may wait in a level without queues.
const PACED_WAITING_MAX: usize = 10_000;

impl FlowControl {
    /// Configured by `defaults`, FlowSchemas and PriorityLevelConfigurations, until [`Feed`] has read what is stored.
    /// Mandatory objects among them also stand in for those that are missing later.
    pub(crate) fn new(total: u32, defaults: &[Object], sizes: Arc<dyn Sizes>, metrics: metrics::Flow) -> FlowControl {
        let control = FlowControl { total: total.max(1), config: RwLock::default(), sizes, metrics };
        control.set(defaults.iter());
        control
    }

    fn config(&self) -> Arc<Config> {
        Arc::clone(&self.config.read())
    }

    /// Replaces the configuration. Levels that stay keep their queues; requests of others end where they are.
    fn set<'o>(&self, objects: impl Iterator<Item = &'o Object> + Clone) {
        let of = |kind: &'static str| objects.clone().filter(move |object| object.kind.kind == kind);
        let levels: Vec<Level> = of("PriorityLevelConfiguration").filter_map(Level::read).collect();
        let mut schemas: Vec<Schema> = of("FlowSchema").filter_map(Schema::read).collect();
        schemas.retain(|schema| levels.iter().any(|level| level.name == schema.level));
        schemas.sort_by(|a, b| (a.precedence, &a.name).cmp(&(b.precedence, &b.name)));
        let seats = divide(&levels.iter().collect::<Vec<_>>(), self.total);
        let (now, before) = (Instant::now(), self.config());
        let entries = levels.into_iter().zip(seats).map(|(level, seats)| {
            let new_hall = || Arc::new(Hall::new(&level, seats.nominal, now));
            let (hall, spare, pacer) = match before.levels.get(&level.name).cloned() {
                Some(entry) => (entry.hall, entry.spare, entry.pacer),
                None => (new_hall(), new_hall(), Pacer::new(window::runtime_busy_time)),
            };
            hall.set(level.response, now);
            spare.set(level.response, now);
            spare.set_limit(seats.nominal, now);
            let name = [level.name.as_str()];
            self.metrics.nominal_seats.with_label_values(&name).set(seats.nominal.into());
            self.metrics.lower_seats.with_label_values(&name).set(seats.lower.into());
            self.metrics.upper_seats.with_label_values(&name).set(seats.upper.into());
            (level.name.clone(), Entry { level, seats, hall, spare, pacer })
        });
        let levels = entries.collect();
        let counted = schemas.into_iter().map(|schema| {
            let counts = Arc::new(Counts::new(&self.metrics, &schema.level, &schema.name));
            (schema, counts)
        });
        let config = Arc::new(Config { schemas: counted.collect(), levels });
        *self.config.write() = config;
        self.rebalance();
    }

    /// Divides the seats anew, by what was needed since the last time.
    fn rebalance(&self) {
        let (config, now) = (self.config(), Instant::now());
        let entries: Vec<&Entry> = config.levels.values().collect();
        let wish = |entry: &&Entry| {
            let (highest, smoothed) = entry.hall.close_period(now);
            borrow::Wish {
                seats: entry.seats,
                is_exempt: entry.level.response == level::Response::Exempt,
                highest,
                smoothed,
            }
        };
        let wishes: Vec<borrow::Wish> = entries.iter().map(wish).collect();
        for ((entry, wish), seats) in entries.iter().zip(&wishes).zip(borrow::allocate(&wishes)) {
            entry.hall.set_limit(seats, now);
            let name = [entry.level.name.as_str()];
            self.metrics.current_seats.with_label_values(&name).set(seats.into());
            self.metrics.demand_highest.with_label_values(&name).set(wish.highest.into());
            self.metrics.demand_smoothed.with_label_values(&name).set(wish.smoothed.round() as i64);
        }
    }

    /// Waits for the request's seats, no longer than until `deadline`; they are given back when the [`Seat`] is dropped.
    ///
    /// # Errors
    /// [`Refused`], if there is no room or no time left.
    ///
    /// # Cancel safety
    /// Dropped, it leaves its queue.
    pub(crate) async fn enter(
        &self,
        urgency: Urgency,
        info: &Info,
        user: &User,
        deadline: Instant,
    ) -> (Class, Result<Seat, Refused>) {
        let config = self.config();
        let fits = config.schemas.iter().find(|(schema, _)| schema.fits(info, user));
        let schema = fits.or_else(|| config.schemas.iter().find(|(schema, _)| schema.name == CATCH_ALL));
        let found = schema.and_then(|(schema, counts)| Some((schema, counts, config.levels.get(&schema.level)?)));
        let Some((schema, counts, entry)) = found else {
            // Only somebody who has taken the catch-all away can be here.
            return (Class::default(), Err(Refused::NoSchema));
        };
        let class = Class { schema_uid: schema.uid.clone(), level_uid: entry.level.uid.clone() };
        let (caller, client) = (Caller { schema, info, user }, (user.name.as_str(), schema.distinguished(info, user)));
        if urgency == Urgency::Dispensable && entry.pacer.is_flooded_by(client) {
            counts.refuse(&SHED.to_string(), Duration::ZERO);
            return (class, Err(SHED));
        }
        let seats = width::seats(info, &*self.sizes).min(entry.widest());
        counts.estimated_seats.observe(seats.into());
        let needs_spare = urgency == Urgency::Election && entry.hall.look(queues::Queues::is_full);
        let hall = if needs_spare { &entry.spare } else { &entry.hall };
        let mut seat = std::pin::pin!(hall.enter(counts, caller, seats, deadline));
        if matches!(urgency, Urgency::Election | Urgency::Prompt) {
            return (class, seat.await);
        }
        let came = Instant::now();
        let mut permit = match entry.pacer.acquire(client, entry.queue_limits(), deadline).await {
            Ok(permit) => permit,
            Err(refused) => {
                counts.refuse(&refused.to_string(), came.elapsed());
                return (class, Err(refused));
            }
        };
        let Ok(mut seated) = timeout(HOLD_MAX, seat.as_mut()).await else {
            // A client whose reads fill its queues must not keep the permits from others.
            drop(permit);
            return (class, seat.await);
        };
        if let Ok(seat) = &mut seated {
            permit.started = Some(Instant::now());
            seat.permit = Some(permit);
        }
        (class, seated)
    }
}

impl Entry {
    /// As many as the level's seats and queues hold, so that pacing rejects no burst that they would take.
    fn queue_limits(&self) -> QueueLimits {
        let level::Response::Queue(shape) = self.level.response else {
            return QueueLimits { client: PACED_WAITING_MAX, level: PACED_WAITING_MAX };
        };
        let room = |queues: usize| queues * shape.length_max + self.seats.nominal.max(1) as usize;
        QueueLimits { client: room(shape.hand), level: room(shape.queues) }
    }

    /// Seats of its widest request: so few that others of the level, and a flow's other queues, are not held up.
    fn widest(&self) -> u32 {
        match self.level.response {
            level::Response::Queue(shape) => {
                let nominal = self.seats.nominal;
                let hand = u32::try_from(shape.hand).unwrap_or(u32::MAX);
                // 15 % of the level.
                (nominal * 3).div_ceil(20).min(nominal / hand).max(1)
            }
            _ => u32::MAX,
        }
    }
}

#[cfg(test)]
mod flow_control_test;
#[cfg(test)]
mod pacing_test;
