#!/usr/bin/env bash
# The RUSTC_WRAPPER of scripts/test.py: compiles test harnesses without optimization.
#
# Cargo gives a crate's unit tests the profile of its library. For the optimized libraries that costs more time than the tests gain.
# FAIRLEAD_BUILD_ONCE also drops the harnesses' incremental state. FAIRLEAD_RUSTC_WRAPPER is the user's own wrapper, if any.
# CEL's tests bound its use of the stack, which depends on the optimization that every build gives it.
arguments=()
if [[ " $* " == *' --test '* && ${CARGO_CRATE_NAME-} != fairlead_cel ]]; then
    while (($#)); do
        if [[ $1 == -C && ($2 == opt-level=1 || ($2 == incremental=* && -n ${FAIRLEAD_BUILD_ONCE-})) ]]; then
            shift
        else
            arguments+=("$1")
        fi
        shift
    done
fi
exec ${FAIRLEAD_RUSTC_WRAPPER:+"$FAIRLEAD_RUSTC_WRAPPER"} "${arguments[@]}" "$@"
