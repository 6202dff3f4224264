#!/bin/sh
# Makes blockdbFFI.xcframework and the generated sources next to Package.swift, so that the folder is a package for Xcode.
#
# Not run yet: it needs a Mac with Xcode, and the Rust targets named below, for example
#   rustup target add aarch64-apple-ios aarch64-apple-ios-sim x86_64-apple-ios aarch64-apple-darwin x86_64-apple-darwin
set -eu
package=$(cd "$(dirname "$0")" && pwd)
cd "$package/../../.."
build=$PWD/target/sdk/apple
rm -rf "$build"
mkdir -p "$build/headers/blockdbFFI"

library() { echo "target/$1/mobile/libblockdb_mobile.a"; }
for target in aarch64-apple-ios aarch64-apple-ios-sim x86_64-apple-ios aarch64-apple-darwin x86_64-apple-darwin; do
    case $target in
        # Only a Mac has several processes that use one folder.
        *darwin) features=shared ;;
        *) features=client ;;
    esac
    cargo rustc -p blockdb-mobile --no-default-features --features $features --lib --crate-type staticlib \
        --profile mobile --locked --target "$target"
done
lipo -create "$(library aarch64-apple-ios-sim)" "$(library x86_64-apple-ios)" -output "$build/simulator.a"
lipo -create "$(library aarch64-apple-darwin)" "$(library x86_64-apple-darwin)" -output "$build/mac.a"

cargo build -p blockdb-mobile --features bindgen --locked
target/debug/uniffi-bindgen generate --no-format --language swift --out-dir "$build/generated" \
    target/debug/libblockdb_mobile.dylib
cp "$build/generated/blockdbFFI.h" "$build/headers/blockdbFFI"
cp "$build/generated/blockdbFFI.modulemap" "$build/headers/blockdbFFI/module.modulemap"
mkdir -p "$package/Sources/BlockDBNative"
cp "$build/generated/BlockDBNative.swift" "$package/Sources/BlockDBNative"

rm -rf "$package/blockdbFFI.xcframework"
xcodebuild -create-xcframework \
    -library "$(library aarch64-apple-ios)" -headers "$build/headers" \
    -library "$build/simulator.a" -headers "$build/headers" \
    -library "$build/mac.a" -headers "$build/headers" \
    -output "$package/blockdbFFI.xcframework"
