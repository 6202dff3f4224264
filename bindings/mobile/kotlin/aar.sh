#!/bin/sh
# Makes target/sdk/blockdb.aar for Android: the Kotlin classes, and the library for four processors.
#
# It runs on Linux, on macOS, and in Git Bash on Windows. It needs a JDK 25 or later, Maven 3.10, the NDK in ANDROID_NDK_HOME, and:
#   rustup target add aarch64-linux-android armv7-linux-androideabi x86_64-linux-android i686-linux-android
#   cargo install cargo-ndk --locked --version 4.1.2
set -eu
cd "$(dirname "$0")/../../.."
own=bindings/mobile/kotlin
sdk=$PWD/target/sdk
fail() { echo "$1" >&2; exit 1; }

# The build takes long, so look for its tools first.
for program in cargo cargo-ndk jar mvn; do
    command -v $program > /dev/null || fail "the program $program is missing; docs/guides/kotlin.md lists what to install"
done
[ -n "${ANDROID_NDK_HOME:-}" ] || fail "ANDROID_NDK_HOME is not set; set it to the folder of the Android NDK"
# An NDK has the tools for one system, in a folder with its name. macOS and Windows have no readelf of their own.
set -- "$ANDROID_NDK_HOME"/toolchains/llvm/prebuilt/*/bin/llvm-readelf*
[ -x "$1" ] || fail "$ANDROID_NDK_HOME is not an NDK: it has no llvm-readelf; set ANDROID_NDK_HOME to SDK/ndk/VERSION"
export READELF="$1"

rm -rf "$sdk/generated/kotlin" "$sdk/maven/classes" "$sdk/jni"
sh bindings/mobile/generate.sh kotlin "$sdk/generated/kotlin"
mvn --batch-mode --quiet --file $own/pom.xml -Dmaven.repo.local="$sdk/repository" -Dkotlin.compiler.daemon=false compile

cargo ndk --target arm64-v8a --target armeabi-v7a --target x86_64 --target x86 --platform 26 --output-dir "$sdk/jni" \
    build -p blockdb-mobile --no-default-features --features client --profile mobile --locked
for library in "$sdk"/jni/*/libblockdb_mobile.so; do
    sh $own/android/inspect.sh "$library"
done

sh $own/android/pack.sh "$sdk"
echo "$sdk/blockdb.aar"
