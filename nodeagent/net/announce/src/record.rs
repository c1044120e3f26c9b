//! The file that keeps a [`Record`] across restarts of the agent. `docs/design/disk-format.md` describes it.

use std::io;
use std::path::Path;
use std::time::Duration;

use fairlead_files::{DEFAULT_MODE, Durability};
use tokio::fs::File;
use tokio::io::AsyncReadExt as _;
use tokio::sync::watch;

use crate::decisions::{Record, Versions};
use crate::identity::ClusterId;
use crate::owner::hash;

/// Further addresses are not recorded.
const ADDRESSES_MAX: usize = 4096;
/// Nor are further isolated interfaces.
const INTERFACES_MAX: usize = 64;
const BYTES_MAX: u64 = 96 * (ADDRESSES_MAX as u64 + 2);
/// The pause after a failed write.
const RETRY: Duration = Duration::from_secs(30);

fn encode(Record { cluster: ClusterId { created, current, previous }, addresses, isolated }: &Record) -> String {
    let lines = addresses.iter().take(ADDRESSES_MAX);
    let lines = lines
        .map(|(address, Versions { service, withdrawn, score })| format!("{address} {service} {withdrawn} {score}\n"));
    let isolated =
        Vec::from_iter(isolated.iter().take(INTERFACES_MAX).map(|interface| format!(" {interface}"))).concat();
    let body = format!("{created} {current} {previous}{isolated}\n{}", lines.collect::<Vec<_>>().concat());
    format!("{}\n{body}", hash(body.bytes()))
}

fn decode(text: &str) -> Option<Record> {
    let (_, body) = text.split_once('\n').filter(|(sum, body)| sum.parse() == Ok(hash(body.bytes())))?;
    let mut lines = body.lines().map(|line| line.split(' '));
    let mut first = lines.next()?.map(|word| word.parse::<u64>().ok());
    let cluster = ClusterId { created: first.next()??, current: first.next()??, previous: first.next()?? };
    let isolated = first.map(|interface| interface?.try_into().ok()).collect::<Option<_>>()?;
    let addresses = lines.map(|mut words| {
        let address = words.next()?.parse().ok()?;
        let mut numbers = words.map(|word| word.parse::<u64>().ok());
        // Release 0.5.0 writes no score.
        Some((
            address,
            Versions {
                service: numbers.next()??,
                withdrawn: numbers.next()??,
                score: numbers.next().unwrap_or(Some(0))?,
            },
        ))
    });
    Some(Record { cluster, addresses: addresses.collect::<Option<_>>()?, isolated })
}

/// The empty record if the file is missing or damaged.
pub(crate) async fn read(path: &Path) -> Record {
    let read = async {
        let mut text = String::new();
        File::open(path).await?.take(BYTES_MAX).read_to_string(&mut text).await?;
        decode(&text).ok_or_else(|| io::Error::other("it is damaged"))
    };
    read.await.unwrap_or_else(|error: io::Error| {
        if error.kind() != io::ErrorKind::NotFound {
            tracing::warn!(path = %path.display(), %error, "cannot read the record of announced addresses; starting without it");
        }
        Record::default()
    })
}

async fn write(path: &Path, text: &str) -> io::Result<()> {
    let path = path.to_owned();
    let text = text.to_owned();
    let write = move || {
        fairlead_files::replace(&path, &path.with_extension("tmp"), text.as_bytes(), DEFAULT_MODE, Durability::Synced)
    };
    fairlead_task::spawn_blocking(write).await?
}

/// Writes the newest record after each change. It runs beside the elections, so that a slow disk delays none.
pub(crate) async fn keep(path: &Path, mut records: watch::Receiver<Record>) {
    while records.changed().await.is_ok() {
        let text = encode(&records.borrow_and_update());
        if let Err(error) = write(path, &text).await {
            tracing::warn!(path = %path.display(), %error, "cannot write the record of announced addresses");
            tokio::time::sleep(RETRY).await;
            records.mark_changed();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn a_record_of_release_0_5_0_is_read() {
        let body = "1 2 3\n192.0.2.1 7 5\n";
        let record = decode(&format!("{}\n{body}", hash(body.bytes()))).unwrap();
        assert_eq!(record.addresses[&Ipv4Addr::new(192, 0, 2, 1)], Versions { service: 7, withdrawn: 5, score: 0 });
        assert!(record.cluster.previous == 3 && record.isolated.is_empty());
    }

    #[test]
    fn a_record_is_bounded_and_a_cut_or_changed_one_is_rejected() {
        let record = |count: u32| {
            let versions = Versions { service: u64::MAX, withdrawn: u64::MAX - 1, score: u64::MAX - 2 };
            let addresses = (0..count).map(|at| (Ipv4Addr::from(u32::MAX - at), versions)).collect();
            Record {
                cluster: ClusterId { created: 1, current: 2, previous: 3 },
                addresses,
                isolated: (0..count).collect(),
            }
        };
        let text = encode(&record(2));
        assert_eq!(decode(&text), Some(record(2)));
        for at in 0..text.len() {
            let mut changed = text.clone().into_bytes();
            changed[at] ^= 1;
            assert_eq!([decode(&text[..at]), decode(&String::from_utf8_lossy(&changed))], [None, None], "{at}");
        }
        assert!(encode(&record(10_000)).len() as u64 <= BYTES_MAX);
    }
}
