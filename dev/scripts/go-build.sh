#!/bin/sh
# Builds a test's Go program on one core and without optimization. Usage: go-build.sh DIRECTORY ABSOLUTE-OUTPUT
#
# Builds take turns and use the same flags, so that the second finds client-go in Go's cache.
"$(dirname "$0")/setup.sh" check-go || exit
exec flock "$(dirname "$2")/go-build.lock" env GOMAXPROCS=1 GOGC=400 go -C "$1" build -gcflags='all=-N -l -dwarf=false' -ldflags=-w -o "$2" .
