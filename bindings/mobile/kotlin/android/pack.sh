#!/bin/sh
# Packs SDK_FOLDER/blockdb.aar from the classes of the Maven project and the libraries in SDK_FOLDER/jni: pack.sh SDK_FOLDER
set -eu
sdk=$(cd "$1" && pwd)
own=$(cd "$(dirname "$0")" && pwd)
out=$sdk/aar

rm -rf "$out" "$sdk/blockdb.aar"
mkdir -p "$out" "$sdk/jni"
cp -r "$own/AndroidManifest.xml" "$own/proguard.txt" "$sdk/jni" "$out"
cp "$own/../../../../LICENSE" "$own/../../../../THIRD-PARTY-NOTICES" "$out"
touch "$out/R.txt"
# Without the module file, Kotlin finds no type alias and no function outside of classes.
(cd "$sdk/maven/classes" && jar --create --file "$out/classes.jar" blockdb META-INF/*.kotlin_module)
jar --create --no-manifest --file "$sdk/blockdb.aar" -C "$out" .
