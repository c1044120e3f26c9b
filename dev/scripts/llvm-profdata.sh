#!/usr/bin/env bash
# Prints the path of an llvm-profdata that reads rustc's profiles, or says in one line why there is none, and fails.
#
# It is the one that LLVM_PROFDATA names, or else that of rustup's component llvm-tools, which this installs.
set -euo pipefail

major_version() { sed -nE 's/.*LLVM version:? ([0-9]+).*/\1/p'; }

wanted=$(rustc -vV | major_version)
tool=${LLVM_PROFDATA:-$(rustc --print sysroot)/lib/rustlib/$(rustc --print host-tuple)/bin/llvm-profdata}
if [ -z "${LLVM_PROFDATA:-}" ] && [ ! -x "$tool" ] && command -v rustup >/dev/null; then
    rustup component add llvm-tools >&2 || true
fi
if [ "$("$tool" merge --version 2>/dev/null | major_version)" != "$wanted" ]; then
    echo "pgo: $tool is no llvm-profdata of LLVM $wanted: run 'rustup component add llvm-tools', or name one in LLVM_PROFDATA" >&2
    exit 1
fi
echo "$tool"
