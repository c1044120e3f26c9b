# Like `cuts`, beside an agent of the release in RELEASE_BIN.
# shellcheck shell=bash source-path=SCRIPTDIR/..
[ -x "$RELEASE_BIN" ] || fail 'RELEASE_BIN names no program'
. "$TESTS/cuts.sh"
# shellcheck disable=SC2034 # cuts.sh reads it.
old=(2)
start_cluster 1 2 3
cut_each 1 2
