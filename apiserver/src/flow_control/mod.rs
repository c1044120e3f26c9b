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
mod width;

use std::collections::HashMap;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use fairlead_api::object::Object;
use fairlead_api::user::User;
use tokio::time::Instant;

use crate::metrics;
use crate::request::Info;
use counts::Counts;
use level::{Level, Seats, divide};
use pacer::{Pacer, Urgency};
use schema::Schema;
use seat::{Caller, Hall};

pub use feed::Feed;
pub use in_flight::InFlight;
pub(crate) use in_flight::is_read;
pub use seat::{Refused, Seat};
pub use width::{Sizes, Stored};

/// How many requests are let through at a time.
#[derive(Clone, Debug)]
pub enum Admission {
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
pub struct Class {
    /// The uid of the FlowSchema.
    pub schema_uid: String,
    /// The uid of the PriorityLevelConfiguration.
    pub level_uid: String,
}

/// See above.
#[derive(Debug)]
pub struct FlowControl {
    /// Seats of the whole server.
    total: u32,
    config: RwLock<Arc<Config>>,
    sizes: Arc<dyn Sizes>,
    metrics: metrics::Flow,
}

/// The catch-all schema and its level: there is always one that fits.
const CATCH_ALL: &str = "catch-all";

/// The rejection of an Event under overload.
pub(crate) const SHED: Refused = Refused::NoRoom("overload");

impl FlowControl {
    /// Configured by `defaults`, FlowSchemas and PriorityLevelConfigurations, until [`Feed`] has read what is stored.
    /// Mandatory objects among them also stand in for those that are missing later.
    pub fn new(total: u32, defaults: &[Object], sizes: Arc<dyn Sizes>, metrics: metrics::Flow) -> FlowControl {
        let control = FlowControl { total: total.max(1), config: RwLock::default(), sizes, metrics };
        control.set(defaults.iter());
        control
    }

    fn config(&self) -> Arc<Config> {
        Arc::clone(&self.config.read().unwrap_or_else(PoisonError::into_inner))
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
            let hall = match before.levels.get(&level.name) {
                Some(entry) => Arc::clone(&entry.hall),
                None => Arc::new(Hall::new(&level, seats.nominal, now)),
            };
            hall.set(level.response, now);
            let name = [level.name.as_str()];
            self.metrics.nominal_seats.with_label_values(&name).set(seats.nominal.into());
            self.metrics.lower_seats.with_label_values(&name).set(seats.lower.into());
            self.metrics.upper_seats.with_label_values(&name).set(seats.upper.into());
            let pacer = before.levels.get(&level.name).map_or_else(|| Pacer::new().into(), |it| Arc::clone(&it.pacer));
            (level.name.clone(), Entry { level, seats, hall, pacer })
        });
        let levels = entries.collect();
        let counted = schemas.into_iter().map(|schema| {
            let counts = Arc::new(Counts::new(&self.metrics, &schema.level, &schema.name));
            (schema, counts)
        });
        let config = Arc::new(Config { schemas: counted.collect(), levels });
        *self.config.write().unwrap_or_else(PoisonError::into_inner) = config;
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
    pub async fn enter(&self, info: &Info, user: &User, deadline: Instant) -> (Class, Result<Seat, Refused>) {
        let config = self.config();
        let fits = config.schemas.iter().find(|(schema, _)| schema.fits(info, user));
        let schema = fits.or_else(|| config.schemas.iter().find(|(schema, _)| schema.name == CATCH_ALL));
        let found = schema.and_then(|(schema, counts)| Some((schema, counts, config.levels.get(&schema.level)?)));
        let Some((schema, counts, entry)) = found else {
            // Only somebody who has taken the catch-all away can be here.
            return (Class::default(), Err(Refused::NoSchema));
        };
        let class = Class { schema_uid: schema.uid.clone(), level_uid: entry.level.uid.clone() };
        let urgency = Urgency::of(info, user);
        // A tenant that fills its own level does not silence the others.
        let components = ["exempt", "system", "workload-high"].into_iter().filter_map(|name| config.levels.get(name));
        if urgency == Urgency::Dispensable && components.chain([entry]).any(|level| level.pacer.is_overloaded()) {
            counts.refuse(&SHED.to_string(), Duration::ZERO);
            return (class, Err(SHED));
        }
        let seats = width::seats(info, &*self.sizes).min(entry.widest());
        counts.estimated_seats.observe(seats.into());
        let seat = entry.hall.enter(counts, Caller { schema, info, user }, seats, deadline).await;
        match seat {
            Ok(seat) if urgency != Urgency::Prompt => (class, seat.paced(&entry.pacer, deadline).await),
            seat => (class, seat),
        }
    }
}

impl Entry {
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
