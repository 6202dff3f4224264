#!/bin/sh
# Checks that a library for Android locks with `flock` and fits pages of 16 KB, and prints its size: inspect.sh LIBRARY
#
# READELF names another program than readelf, such as llvm-readelf of the NDK.
set -eu
fail() { echo "$1" >&2; exit 1; }
symbols=$("${READELF:-readelf}" --wide --dyn-syms "$1")
segments=$("${READELF:-readelf}" --wide --segments "$1")
echo "$symbols" | grep -Eq 'UND flock(@|$)' || fail "$1 does not import flock"
for alignment in $(echo "$segments" | awk '$1 == "LOAD" { print $NF }'); do
    [ $((alignment)) -ge 16384 ] || fail "$1 has a segment that is aligned to $((alignment)) bytes"
done
echo "$1: imports flock, fits pages of 16 KB, $(wc -c < "$1") bytes"
