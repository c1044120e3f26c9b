#!/usr/bin/env bash
# Wraps `etcdctl elect` for `fairlead chaos run program`. etcdctl prints its key once it leads, and exits when its lease is lost.
name=${CHAOS_PREFIX}election
etcdctl --endpoints "$CHAOS_ENDPOINTS" --write-out fields elect "$name" "$CHAOS_REPLICA" |
    while read -r -t 0.5 field _ value || [ $? -gt 128 ]; do
        [ "$field" != '"CreateRevision"' ] || token=$value
        [ -z "$token" ] || echo "act $name $token" >>"$CHAOS_REPORT"
    done
