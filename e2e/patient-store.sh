#!/bin/sh
# A store for `fairlead demo --store-binary`, with a long election timeout: an election would fail the writes under way.
# STORE_PROGRAM is the program, and STORE_ROLE its subcommand if it needs one.
exec "$STORE_PROGRAM" ${STORE_ROLE:+"$STORE_ROLE"} "$@" --unsafe-no-fsync --heartbeat-interval=300 --election-timeout=3000
