# Like `cuts`, in a cluster of two, where each node loses all its peers.
# shellcheck shell=bash source-path=SCRIPTDIR/..
. "$TESTS/cuts.sh"
start_cluster 1 2
cut_each 1 2
