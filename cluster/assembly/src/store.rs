//! The flags of a member of the store.

use std::path::Path;

use crate::PairFiles;
use crate::builder::builder;

builder! {
    /// Builds the command line of a member of the store.
    StoreFlags
}

impl StoreFlags {
    /// Stores the member's data in `directory`.
    pub fn data_dir(&mut self, directory: &Path) -> &mut Self {
        self.file("data-dir", directory)
    }

    /// Listens for clients at `url`, and advertises it.
    pub fn client_url(&mut self, url: &str) -> &mut Self {
        self.set("listen-client-urls", url).set("advertise-client-urls", url)
    }

    /// Listens for peers at `url`, and advertises it.
    pub fn peer_url(&mut self, url: &str) -> &mut Self {
        self.set("listen-peer-urls", url).set("initial-advertise-peer-urls", url)
    }

    /// The members at the first start, as `NAME=PEER_URL` separated by commas.
    pub fn initial_cluster(&mut self, members: &str) -> &mut Self {
        self.set("initial-cluster", members)
    }

    /// Serves clients and peers with `identity`, and requires certificates of `ca` from both.
    pub fn mutual_tls(&mut self, identity: &PairFiles, ca: &Path) -> &mut Self {
        self.pair("cert-file", "key-file", identity)
            .pair("peer-cert-file", "peer-key-file", identity)
            .file("trusted-ca-file", ca)
            .file("peer-trusted-ca-file", ca)
            .set("client-cert-auth", "true")
            .set("peer-client-cert-auth", "true")
    }
}
