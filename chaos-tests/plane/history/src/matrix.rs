//! The faults of a cluster behind a load balancer, whose names the run writes and the checkers read.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The kind of the fault that stores an object which watches cannot deliver, and deletes it. Its target is the resource.
pub const BAD_OBJECT: &str = "bad-object";

/// The client whose watches test one apiserver during a fault. It never closes a watch early.
pub const WATCH_PROBE: &str = "watch-probe";

/// What fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Part {
    /// The only store member of the apiserver that the fault targets.
    Member,
    /// One apiserver.
    Apiserver,
    /// The load balancer.
    Balancer,
    /// The conversion webhook of the Widgets.
    Webhook,
    /// Every store member.
    Store,
}

impl Part {
    /// All parts.
    pub const ALL: &[Part] = &[Part::Member, Part::Apiserver, Part::Balancer, Part::Webhook, Part::Store];

    /// Whether no client can work while it fails.
    pub fn is_essential(self) -> bool {
        matches!(self, Part::Balancer | Part::Store)
    }
}

/// How a part fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Mode {
    /// Its connections are closed, and new ones fail at once.
    Dead,
    /// It accepts connections, and does not respond.
    Hung,
    /// It runs, and its network drops every packet.
    CutOff,
    /// It responds at once, and only with errors.
    OnlyErrors,
}

impl Mode {
    /// All modes.
    pub const ALL: &[Mode] = &[Mode::Dead, Mode::Hung, Mode::CutOff, Mode::OnlyErrors];
}

/// One fault of the matrix of parts and modes. It is displayed as its kind in a history, such as `member-cut-off`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cell {
    /// What fails.
    pub part: Part,
    /// How it fails.
    pub mode: Mode,
}

impl Cell {
    /// The whole matrix, part by part.
    pub fn all() -> impl Iterator<Item = Cell> {
        Part::ALL.iter().flat_map(|&part| Mode::ALL.iter().map(move |&mode| Cell { part, mode }))
    }

    /// The cell that a kind of fault names, if any.
    pub fn from_kind(kind: &str) -> Option<Cell> {
        Cell::all().find(|cell| cell.to_string() == kind)
    }
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let part = match self.part {
            Part::Member => "member",
            Part::Apiserver => "apiserver",
            Part::Balancer => "balancer",
            Part::Webhook => "webhook",
            Part::Store => "store",
        };
        let mode = match self.mode {
            Mode::Dead => "dead",
            Mode::Hung => "hung",
            Mode::CutOff => "cut-off",
            Mode::OnlyErrors => "only-errors",
        };
        write!(f, "{part}-{mode}")
    }
}
