# docs/cluster/networking.md: the only server and an agent are cut off for up to 32 s. Connections, affinity and addresses stay.
# shellcheck shell=bash source-path=SCRIPTDIR/..
. "$TESTS/cuts.sh"
start_cluster 1 2 3
cut_each 1 2
