//! Finds the members of a new cluster, by DNS SRV records or through another cluster.
