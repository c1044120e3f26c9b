//! Arithmetic on a flow's counts, the same for members and for the tools that show them.

use crate::usage::Counts;

impl Counts {
    /// One number by which flows are ranked, in bytes. A request counts as a kilobyte, an event as 100 bytes, and 10 ms of
    /// reading as a megabyte: about what each costs a member.
    #[must_use]
    pub fn load(&self) -> u64 {
        let requests = self.reads + self.writes + self.refused;
        self.sent_bytes + self.written_bytes + 1000 * requests + 100 * (self.events + self.read_micros)
    }
}

impl std::ops::Add for Counts {
    type Output = Counts;

    fn add(self, other: Counts) -> Counts {
        Counts {
            reads: self.reads + other.reads,
            sent_bytes: self.sent_bytes + other.sent_bytes,
            read_micros: self.read_micros + other.read_micros,
            writes: self.writes + other.writes,
            written_bytes: self.written_bytes + other.written_bytes,
            refused: self.refused + other.refused,
            events: self.events + other.events,
        }
    }
}
