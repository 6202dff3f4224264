#!/bin/sh
# Generates the sources through which Kotlin or Swift calls the library: generate.sh LANGUAGE FOLDER
#
# The generator reads the symbols of a library, and those for phones are stripped. So this builds one for the own machine.
# Only the feature `client` changes the interface.
set -eu
mkdir -p "$2"
folder=$(cd "$2" && pwd)
cd "$(dirname "$0")/../.."
built=${CARGO_TARGET_DIR:-target}/debug

case $(uname -s) in
    Linux) library=libblockdb_mobile.so ;;
    Darwin) library=libblockdb_mobile.dylib ;;
    *) library=blockdb_mobile.dll ;;
esac
cargo build --locked -p blockdb-mobile --no-default-features --features bindgen,client
"$built/uniffi-bindgen" generate --no-format --language "$1" --out-dir "$folder" "$built/$library"
