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
mkdir -p "$build/headers/blockdbFFI" "$build/simulator" "$build/mac"

# The versions of Package.swift. Without them, C code would be compiled for the newest system that Xcode knows.
export IPHONEOS_DEPLOYMENT_TARGET=16.0
export MACOSX_DEPLOYMENT_TARGET=13.0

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
# SwiftPM links a library only if its name begins with "lib".
lipo -create "$(library aarch64-apple-ios-sim)" "$(library x86_64-apple-ios)" -output "$build/simulator/libblockdb_mobile.a"
lipo -create "$(library aarch64-apple-darwin)" "$(library x86_64-apple-darwin)" -output "$build/mac/libblockdb_mobile.a"

sh bindings/mobile/generate.sh swift "$build/generated"
cp "$build/generated/blockdbFFI.h" "$build/headers/blockdbFFI"
cp "$build/generated/blockdbFFI.modulemap" "$build/headers/blockdbFFI/module.modulemap"
mkdir -p "$package/Sources/BlockDBNative"
cp "$build/generated/BlockDBNative.swift" "$package/Sources/BlockDBNative"

rm -rf "$package/blockdbFFI.xcframework"
xcodebuild -create-xcframework \
    -library "$(library aarch64-apple-ios)" -headers "$build/headers" \
    -library "$build/simulator/libblockdb_mobile.a" -headers "$build/headers" \
    -library "$build/mac/libblockdb_mobile.a" -headers "$build/headers" \
    -output "$package/blockdbFFI.xcframework"
