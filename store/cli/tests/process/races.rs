//! Readers in tight loops against changes of a running member's configuration: the loop, and the case of TLS files.
//!
//! Change `n` leads to configuration `n`. A request must get a result that one of the configurations during it gives.

use std::cell::Cell;
use std::ops::RangeInclusive;
use std::sync::Arc;

use tokio::sync::watch;

use crate::node::Node;
use crate::pki::{self, Pki};

const READERS: usize = 4;

/// The number of changes: `quick` in `make test`, and otherwise five times as many.
pub(crate) fn rounds(quick: usize) -> usize {
    if std::env::var_os("FAIRLEAD_QUICK").is_some() { quick } else { 5 * quick }
}

/// A member with a worker for each reader, which is not started yet.
pub(crate) fn member(scheme: &str, args: &str) -> Node {
    let mut node = Node::new(scheme, &format!("--unsafe-no-fsync {args}"));
    node.environment.push(("FAIRLEAD_RUNTIME_WORKERS".to_owned(), READERS.to_string()));
    node
}

/// The last change that has begun, and the last that is complete.
#[derive(Default)]
pub(crate) struct Race {
    begun: Cell<usize>,
    complete: Cell<usize>,
}

impl Race {
    pub(crate) fn configuration(&self) -> usize {
        self.complete.get()
    }

    /// Returns the result of `request`, and the configurations that it may have met.
    pub(crate) async fn during<T>(&self, request: impl Future<Output = T>) -> (T, RangeInclusive<usize>) {
        let first = self.complete.get();
        (request.await, first..=self.begun.get())
    }

    /// Makes the changes from 1 to `changes`, while each reader repeats `read(reader, count)`. A change waits until every reader
    /// has finished a call that began after the one before.
    pub(crate) async fn run(&self, changes: usize, change: impl AsyncFn(usize), read: impl AsyncFn(usize, usize)) {
        let seen = watch::Sender::new([0; READERS]);
        let readers = (0..READERS).map(async |reader: usize| {
            for count in reader.. {
                let configuration = self.complete.get();
                read(reader, count).await;
                seen.send_modify(|seen| seen[reader] = configuration);
                if configuration == changes {
                    return;
                }
            }
        });
        let changing = async {
            for number in 1..=changes {
                self.begun.set(number);
                change(number).await;
                self.complete.set(number);
                seen.subscribe().wait_for(|seen| *seen == [number; READERS]).await.unwrap();
            }
        };
        tokio::join!(futures::future::join_all(readers), changing);
    }
}

/// Each change replaces the member's certificate and key, its CAs and its CRL, one file after the other.
#[tokio::test]
async fn new_connections_get_the_old_or_the_new_tls_files() {
    const REVOKED: u64 = 4;
    let (own, guest, stranger, changes) = (Pki::new(), Pki::new(), Pki::new(), rounds(30));
    let issue = |pki: &Pki, serial| Arc::new(pki.issue(serial, "any", "127.0.0.1"));
    let pairs: Vec<_> = (0..=changes).map(|number| issue(&own, 100 + number as u64)).collect();
    let certificates: Vec<_> = pairs.iter().map(|pair| pair.der()).collect();
    // Whether each is let in by the even configurations, and by the odd ones, which trust the second CA.
    let clients = [
        (issue(&own, 1), [true, true]),
        (issue(&guest, 2), [false, true]),
        (issue(&guest, REVOKED), [false, false]),
        (issue(&own, REVOKED), [true, false]),
        (issue(&stranger, 3), [false, false]),
    ];
    let text = |path: &str| std::fs::read_to_string(path).unwrap();
    let cas = [text(&own.ca), text(&own.ca) + &text(&guest.ca)];
    let lists = [text(&own.revoke(5)), text(&own.revoke(REVOKED))];

    let flags = "--cert-file=cert --key-file=key --client-cert-auth --trusted-ca-file=ca --client-crl-file=crl";
    let mut node = member("https", &format!("{flags} {}", pairs[0].flags("peer-")));
    let (port, directory) = (node.client_port, node.path(""));
    let files = |number: usize| {
        let (pair, parity) = (&pairs[number], number % 2);
        let mut files = [
            ("cert", text(&pair.cert)),
            ("key", text(&pair.key)),
            ("ca", cas[parity].clone()),
            ("crl", lists[parity].clone()),
        ];
        // The second CA is never trusted without its revocation.
        if parity == 1 {
            files.reverse();
        }
        files
    };
    let replace = async |number: usize| {
        for (name, content) in files(number) {
            tokio::fs::write(directory.join("new"), content).await.unwrap();
            tokio::fs::rename(directory.join("new"), directory.join(name)).await.unwrap();
        }
    };
    replace(0).await;
    node.start().await;

    let race = Race::default();
    let connect = async |_: usize, count: usize| {
        let client = count % clients.len();
        let ((identity, is_let_in), ca) = (clients[client].clone(), own.ca.clone());
        let get = move || pki::get(port, ca, Some(&identity), rustls::ALL_VERSIONS);
        let (served, mut possible) = race.during(async { tokio::task::spawn_blocking(get).await.unwrap() }).await;
        let shown = served.map(|served| certificates.iter().position(|it| *it == served.certificate).unwrap());
        let case = format!("client {client} was shown certificate {shown:?} in configurations {possible:?}");
        assert!(shown.is_none_or(|number| possible.contains(&number)), "{case}");
        assert!(possible.any(|number| is_let_in[number % 2] == shown.is_some()), "{case}");
    };
    race.run(changes, replace, connect).await;
}
