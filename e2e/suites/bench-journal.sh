#!/bin/sh
# What the change journal costs: one run of `fairlead bench` with the journal on disk, and with it off.
# The target is a CPU ratio of at most 1.05. The column `aim` is for comparisons with kube-apiserver, and does not apply.
# Usage: e2e/suites/bench-journal.sh PATH/TO/fairlead [FLAGS OF fairlead bench]
set -eu
FAIRLEAD_BIN=$(realpath "${1:?usage: $0 PATH/TO/fairlead [FLAGS]}")
JOURNAL_BENCH=$(mktemp -d)
export FAIRLEAD_BIN JOURNAL_BENCH
shift
trap 'rm -rf "$JOURNAL_BENCH"' EXIT

cat >"$JOURNAL_BENCH/journal-on" <<'END'
#!/bin/sh
exec "$FAIRLEAD_BIN" apiserver "$@" --journal-dir="$JOURNAL_BENCH/$$"
END
cat >"$JOURNAL_BENCH/journal-off" <<'END'
#!/bin/sh
exec "$FAIRLEAD_BIN" apiserver "$@" --journal-max-size=0
END
chmod +x "$JOURNAL_BENCH"/journal-*
"$FAIRLEAD_BIN" bench --target "kube=$JOURNAL_BENCH/journal-on" --target "kube=$JOURNAL_BENCH/journal-off" \
    --only api-create-pod --only api-lease "$@"
