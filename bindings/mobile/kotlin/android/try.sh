#!/bin/sh
# Compiles the example against the classes of SDK_FOLDER/blockdb.aar, shrinks it with the rules of the AAR, and runs
# ../../life.sh with it on the JVM: try.sh SDK_FOLDER FOLDER_OF_LIBRARY_AND_COMMAND
set -eu
sdk=$(cd "$1" && pwd)
built=$(cd "$2" && pwd)
own=$(cd "$(dirname "$0")" && pwd)

rm -rf "$sdk/app"
cp -r "$own/../example" "$sdk/app"
cd "$sdk/app"
mkdir aar rules
(cd aar && jar --extract --file "$sdk/blockdb.aar")
mvn --batch-mode --quiet --no-transfer-progress -Dmaven.repo.local="$sdk/repository" -Dkotlin.compiler.daemon=false \
    --activate-profiles aar compile dependency:copy-dependencies

# As in Android's build, each library brings its own rules, and the system has no classes for desktops.
jdk=$(java -XshowSettings:properties -version 2>&1 | sed -n 's/^ *java.home = //p')
{
    echo '-injars target/classes'
    echo '-injars aar/classes.jar(!META-INF/**)'
    for library in target/dependency/compile/*.jar; do
        (cd rules && jar --extract --file "../$library" META-INF/proguard)
        echo "-injars $library(!META-INF/**)"
    done
    for module in java.base java.logging java.instrument jdk.unsupported; do
        "$jdk/bin/jimage" extract --dir system --include "regex:/$module/.*" "$jdk/lib/modules"
        echo "-libraryjars system/$module(!module-info.class)"
    done
    cat aar/proguard.txt rules/META-INF/proguard/*
    echo '-dontwarn android.annotation.**' # Android has these classes, and the JVM does not.
    echo '-outjars app.jar -dontnote ** -dontoptimize -keep class notes.MainKt { public static void main(java.lang.String[]); }'
} > app.pro
java -XX:TieredStopAtLevel=1 -cp 'target/dependency/test/*:target/dependency/compile/*' proguard.ProGuard @app.pro

sh "$own/../../life.sh" "$built/blockdb" java -XX:TieredStopAtLevel=1 --enable-native-access=ALL-UNNAMED \
    -Djna.library.path="$built" -cp "$PWD/app.jar" notes.MainKt
