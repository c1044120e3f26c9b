//! A PriorityLevelConfiguration, and how many seats each level gets of all that there are.
//!
//! Source: apiserver `pkg/util/flowcontrol/apf_controller.go` (`finishQueueSetReconfigsLocked`, `queueSetCompleterForPL`).

use fairlead_api::object::{Map, Object, Value};

/// What becomes of a request that finds no seat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Response {
    /// There is always one.
    Exempt,
    /// It is refused.
    Reject,
    /// It waits in one of these queues.
    Queue(Shape),
}

/// Queues of a level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Shape {
    /// How many.
    pub(super) queues: usize,
    /// Queues that one flow may use.
    pub(super) hand: usize,
    /// Requests that may wait in one.
    pub(super) length_max: usize,
}

/// A priority level, read once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Level {
    pub(super) name: String,
    pub(super) uid: String,
    pub(super) response: Response,
    shares: u32,
    /// Percent of its seats that others may have.
    lendable: u32,
    /// Percent of its seats that it may have on top; `None` for as many as there are.
    borrowing: Option<u32>,
}

/// A number of an object that cannot be negative.
fn number(map: &Map, name: &str) -> Option<u32> {
    map.get(name).and_then(Value::as_int).and_then(|number| u32::try_from(number).ok())
}

impl Level {
    /// Of an object; `None` if it contradicts itself.
    pub(super) fn read(object: &Object) -> Option<Level> {
        /// The one level that may be without limit.
        const EXEMPT: &str = "exempt";
        let spec = object.fields.get("spec")?.as_map()?;
        let is_exempt = spec.text("type")? == "Exempt";
        if is_exempt != (object.name() == EXEMPT) {
            return None;
        }
        let (settings, shares) = match is_exempt {
            true => (spec.get("exempt").and_then(Value::as_map), 0),
            false => (Some(spec.get("limited")?.as_map()?), 30),
        };
        let none = Map::new();
        let settings = settings.unwrap_or(&none);
        let response = match settings.get("limitResponse").and_then(Value::as_map) {
            _ if is_exempt => Response::Exempt,
            Some(response) if response.text("type") == Some("Queue") => {
                let queuing = response.get("queuing").and_then(Value::as_map).unwrap_or(&none);
                let size = |name, default: u32| number(queuing, name).unwrap_or(default).max(1) as usize;
                let queues = size("queues", 64);
                Response::Queue(Shape {
                    queues,
                    hand: size("handSize", 8).min(queues),
                    length_max: size("queueLengthLimit", 50),
                })
            }
            _ => Response::Reject,
        };
        Some(Level {
            name: object.name().to_owned(),
            uid: object.uid().to_owned(),
            response,
            shares: number(settings, "nominalConcurrencyShares").unwrap_or(shares),
            lendable: number(settings, "lendablePercent").unwrap_or(0).min(100),
            borrowing: number(settings, "borrowingLimitPercent"),
        })
    }
}

/// Seats of a level.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Seats {
    /// By its shares.
    pub(super) nominal: u32,
    /// Those that it never lends.
    pub(super) lower: u32,
    /// Those and all that it may borrow.
    pub(super) upper: u32,
}

/// The seats of each level, `total` being those of the server.
pub(super) fn divide(levels: &[&Level], total: u32) -> Vec<Seats> {
    let shares = levels.iter().map(|level| f64::from(level.shares)).sum::<f64>().max(1.0);
    let percent = |of: u32, percent: u32| (f64::from(of) * f64::from(percent) / 100.0).round() as u32;
    let seats = |level: &&Level| {
        let nominal = (f64::from(total) * f64::from(level.shares) / shares).ceil() as u32;
        Seats {
            nominal,
            lower: nominal - percent(nominal, level.lendable),
            upper: nominal.saturating_add(level.borrowing.map_or(total, |limit| percent(nominal, limit))),
        }
    };
    levels.iter().map(seats).collect()
}
