#!/bin/sh
# Makes blockdbFFI.xcframework and the generated sources next to Package.swift, so that the folder is a package for Xcode.
#
# It needs a Mac with Xcode, and:
#   rustup target add aarch64-apple-ios aarch64-apple-ios-sim x86_64-apple-ios aarch64-apple-darwin x86_64-apple-darwin
set -eu
package=$(cd "$(dirname "$0")" && pwd)
cd "$package/../../.."
fail() { echo "$1" >&2; exit 1; }

# The build takes long, so look for its tools first. The Command Line Tools have an xcodebuild that only fails.
command -v cargo > /dev/null || fail "the program cargo is missing; docs/guides/swift.md lists what to install"
xcodebuild -version > /dev/null || fail "xcodebuild does not run; install Xcode, and choose it with xcode-select --switch"

build=$PWD/target/sdk/apple
rm -rf "$build"
mkdir -p "$build/headers/blockdbFFI" "$build/simulator" "$build/mac"

# The versions of Package.swift. Without them, C code would be compiled for the newest system that Xcode knows.
export IPHONEOS_DEPLOYMENT_TARGET=16.0
export MACOSX_DEPLOYMENT_TARGET=13.0

library() { echo "${CARGO_TARGET_DIR:-target}/$1/mobile/libblockdb_mobile.a"; }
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
# The generated module map uses built-in modules of Clang, which can fail with Xcode 26: https://github.com/mozilla/uniffi-rs/issues/2917
# A static library does not name what it depends on. The one for macOS reads the system's certificates with these two frameworks.
cat > "$build/headers/blockdbFFI/module.modulemap" << 'END'
module blockdbFFI {
    header "blockdbFFI.h"
    link framework "CoreFoundation"
    link framework "Security"
    export *
}
END
mkdir -p "$package/Sources/BlockDBNative"
cp "$build/generated/BlockDBNative.swift" "$package/Sources/BlockDBNative"

rm -rf "$package/blockdbFFI.xcframework"
xcodebuild -create-xcframework \
    -library "$(library aarch64-apple-ios)" -headers "$build/headers" \
    -library "$build/simulator/libblockdb_mobile.a" -headers "$build/headers" \
    -library "$build/mac/libblockdb_mobile.a" -headers "$build/headers" \
    -output "$package/blockdbFFI.xcframework"
