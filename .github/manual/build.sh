#!/bin/sh
# Builds the site of the manual in target/manual. It needs micromamba, which installs mdBook from conda-forge, and Python.
set -eu
cd "$(dirname "$0")"
tools=$(cd ../.. && pwd)/target/manual-tools
micromamba create --yes --quiet --prefix "$tools" --override-channels --channel conda-forge mdbook=0.5.2 mdbook-mermaid=0.17.0
PATH=$tools/bin:$PATH
# This writes the scripts that draw the diagrams.
mdbook-mermaid install .
mdbook build
