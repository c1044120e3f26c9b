//! The flags of the change journal.

use std::str::FromStr;

use super::Journal;
use super::flags::{Given, Invalid};

fn parsed<T: FromStr>(given: &Given, name: &str, expected: &str) -> Result<Option<T>, Invalid> {
    let parse =
        |text: String| text.parse().map_err(|_| Invalid::new(format!("--{name}={text}"), "invalid value", expected));
    given.text(name).map(parse).transpose()
}

pub(super) fn journal(given: &Given) -> Result<Journal, Invalid> {
    let mut journal = Journal::default();
    journal.directory = given.path("journal-dir");
    journal.bytes_max = u64::from(given.int("journal-max-size")) << 20;
    journal.age_max = given.duration("journal-max-age");
    journal.peer_ip = parsed(given, "peer-advertise-ip", "an IP address")?;
    journal.peer_port = parsed(given, "peer-advertise-port", "a port number")?;
    if journal.age_max.is_zero() {
        return Err(Invalid::new(
            "--journal-max-age",
            "it must be positive",
            "--journal-max-size=0 to turn the journal off",
        ));
    }
    Ok(journal)
}
