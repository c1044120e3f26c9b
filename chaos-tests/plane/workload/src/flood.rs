//! A flood of writes: measures how many an apiserver completes in a second, and offers more than that.
//!
//! Each write applies a PodTemplate, which costs the apiserver far more than the client. Writes in flight never share an object.

use std::time::Duration;

use fairlead_client::rest::{Client, Config, Error, Options};
use fairlead_task::SpawnBoxed as _;
use http::Method;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// The start of the store's keys of the flood's objects.
pub const FLOOD_KEYS: &str = "/registry/podtemplates/default/chaos-flood-";

/// The most writes in flight. One that is due beyond these is not sent.
const IN_FLIGHT_MAX: usize = 8_000;
/// Below an apiserver's limit on streams, so that no write waits in the client.
const WRITES_PER_CONNECTION: usize = 200;
const MEASURING_WRITERS: usize = 64;
const VARIABLES: usize = 40;
const TICK: Duration = Duration::from_millis(10);

/// The outcomes of a flood's writes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Flooded {
    /// Writes that were sent.
    pub sent: u64,
    /// Writes that succeeded.
    pub served: u64,
    /// Writes that got 429 or timed out.
    pub rejected: u64,
}

/// The connections and the writes in flight. Dropping it cancels them.
pub struct Flood {
    clients: Vec<Client>,
    spec: String,
    /// The objects without a write in flight.
    free: Vec<usize>,
    writes: JoinSet<(usize, Result<(), Error>)>,
    serial: u64,
    counts: Flooded,
}

impl Flood {
    /// Prepares the connections.
    ///
    /// # Errors
    /// If the configuration is unusable.
    pub fn new(config: &Config) -> Result<Flood, Error> {
        let connect = |_| Client::new(config.clone(), Options { rate: 0.0, ..Options::default() });
        let variables = Vec::from_iter((0..VARIABLES).map(|index| format!(r#"{{"name":"V{index}"}}"#))).join(",");
        Ok(Flood {
            clients: (0..IN_FLIGHT_MAX / WRITES_PER_CONNECTION).map(connect).collect::<Result<_, _>>()?,
            spec: format!(r#"{{"containers":[{{"name":"main","image":"main","env":[{variables}]}}]}}"#),
            free: (0..IN_FLIGHT_MAX).rev().collect(),
            writes: JoinSet::new(),
            serial: 0,
            counts: Flooded::default(),
        })
    }

    fn send(&mut self) {
        let Some(object) = self.free.pop() else { return };
        self.serial += 1;
        self.counts.sent += 1;
        let (client, spec, serial) = (self.clients[object / WRITES_PER_CONNECTION].clone(), &self.spec, self.serial);
        let metadata = format!(r#"{{"name":"chaos-flood-{object}","labels":{{"serial":"{serial}"}}}}"#);
        let body =
            format!(r#"{{"apiVersion":"v1","kind":"PodTemplate","metadata":{metadata},"template":{{"spec":{spec}}}}}"#);
        let path = format!("/api/v1/namespaces/default/podtemplates/chaos-flood-{object}");
        self.writes.spawn_boxed(async move {
            let body = ("application/apply-patch+yaml", body.into());
            (object, client.write_raw(Method::PATCH, path, "fieldManager=flood".to_owned(), body).await.map(drop))
        });
    }

    fn count(&mut self, (object, result): (usize, Result<(), Error>)) -> Result<(), Error> {
        self.free.push(object);
        match result {
            Ok(()) => self.counts.served += 1,
            Err(error) if error.status().is_some_and(|status| status.code < 429) => return Err(error),
            Err(_) => self.counts.rejected += 1,
        }
        Ok(())
    }

    /// Returns the writes per second that writers without a pause complete during `time`.
    ///
    /// # Errors
    /// If a write is rejected as invalid or forbidden.
    pub async fn measure_capacity(&mut self, time: Duration) -> Result<f64, Error> {
        let (begun, before) = (Instant::now(), self.counts.served);
        (0..MEASURING_WRITERS).for_each(|_| self.send());
        while let Some(Ok(write)) = self.writes.join_next().await {
            self.count(write)?;
            if begun.elapsed() < time {
                self.send();
            }
        }
        Ok((self.counts.served - before) as f64 / begun.elapsed().as_secs_f64())
    }

    /// Offers `rate` writes per second during `time`, regardless of the responses, and then waits for those. Returns the counts
    /// at the end of `time`.
    ///
    /// # Errors
    /// If a write is rejected as invalid or forbidden.
    pub async fn offer(&mut self, rate: f64, time: Duration) -> Result<Flooded, Error> {
        let (begun, mut offered) = (Instant::now(), 0);
        self.counts = Flooded::default();
        while begun.elapsed() < time {
            sleep(TICK).await;
            while let Some(Ok(write)) = self.writes.try_join_next() {
                self.count(write)?;
            }
            let due = (begun.elapsed().as_secs_f64() * rate) as u64;
            (std::mem::replace(&mut offered, due)..due).for_each(|_| self.send());
        }
        let counts = self.counts;
        while let Some(Ok(write)) = self.writes.join_next().await {
            self.count(write)?;
        }
        Ok(counts)
    }
}
