#!/bin/sh
# Tests the Swift package on Linux, in a root folder of Debian 13, which has Swift: test.sh BUILD_FOLDER [OPTIONS OF SWIFT TEST]
#
# `cargo xtask test --swift` builds what it needs and calls it. The first run makes the root folder below the build
# folder: that takes some minutes, 3 GB, debootstrap, and the rights of root, with which it mounts /proc and /dev in a
# name space of its own. Nothing outside of the build folder changes.
set -eu
build=$(cd "$1" && pwd)
shift
source=$(cd "$(dirname "$0")" && pwd)
root=$build/swift/root
packages="ca-certificates g++ git libc6-dev libfaketime swiftlang"

inside() {
    unshare --mount --propagation private sh -eu -c '
        mount -t proc proc "$0/proc"
        mount --rbind /dev "$0/dev"
        exec chroot "$0" /usr/bin/env -i HOME=/root PATH=/usr/bin:/bin LANG=C.UTF-8 "$@"' "$root" "$@"
}

if [ ! -e "$root/ready" ]; then
    rm -rf "$root"
    mkdir -p "$root"
    debootstrap --variant=minbase trixie "$root"
    cp /etc/resolv.conf "$root/etc/resolv.conf"
    inside apt-get install --yes --no-install-recommends $packages
    touch "$root/ready"
fi

# The package with its generated sources, the library, the command, and the tests that all languages share.
inner=/blockdb # The path inside the root folder.
work=$root$inner
rm -rf "$work"
mkdir -p "$work/package" "$work/tests"
cp -pr "$source/Package.swift" "$source/Sources" "$source/Tests" "$source/Example" "$source/App" "$work/package"
mkdir -p "$work/package/Sources/BlockDBNative"
cp -p "$build/sdk/generated/swift/BlockDBNative.swift" "$work/package/Sources/BlockDBNative"
cp -p "$build/sdk/generated/swift/blockdbFFI.h" "$work/package/Sources/blockdbFFI"
cp "$build/debug/libblockdb_mobile.so" "$build/debug/blockdb" "$source/../life.sh" "$work"
for folder in ahead conformance vectors; do
    cp -r "$source/../../../tests/$folder" "$work/tests"
done

inside LD_LIBRARY_PATH="$inner" BLOCKDB_COMMAND="$inner/blockdb" BLOCKDB_TESTS="$inner/tests" \
    ${BLOCKDB_FULL:+BLOCKDB_FULL=1} swift test --package-path "$inner/package" --scratch-path /build -Xlinker "-L$inner" "$@"
inside LD_LIBRARY_PATH="$inner" NOTES_MOUNTS=own sh "$inner/life.sh" "$inner/blockdb" /build/debug/NotesApp
