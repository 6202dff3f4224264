#!/bin/sh
# Fails unless TAG names the version of the sources, which the files of a release carry: check-tag.sh TAG
set -eu
tag=$1
version=$(sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"$/\1/p' "$(dirname "$0")/../Cargo.toml")
if [ "$tag" != "v$version" ]; then
    echo "the tag is \"$tag\", but the sources have version $version; tag them as v$version, or change their version first" >&2
    exit 1
fi
