#!/usr/bin/env bash
# Prints the commit of this source tree, with -dirty if it has changes. Prints nothing without git, or if the tree is not a
# checkout of its own, such as a source archive unpacked inside another repository.
set -euo pipefail
cd "$(dirname "$0")/../.."
[ "$(git rev-parse --show-toplevel 2>/dev/null)" = "$(pwd -P)" ] || exit 0
commit=$(git rev-parse --verify --quiet HEAD) || exit 0
changes=$(git --no-optional-locks status --porcelain)
echo "$commit${changes:+-dirty}"
