# Tests BlockDB on machines of each platform, and builds the packages there. A tag such as v0.2.0 attaches them to the
# release of this name. To build them without a release, start the workflow by hand.
name: packages

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  platform:
    strategy:
      fail-fast: false
      matrix:
        task: [test, package]
        platform: [linux-x64, linux-arm64, windows-x64, macos-x64, macos-arm64]
        include:
          - { platform: linux-x64, machine: ubuntu-24.04 }
          - { platform: linux-arm64, machine: ubuntu-24.04-arm }
          - { platform: windows-x64, machine: windows-2025 }
          - { platform: macos-x64, machine: macos-15-intel }
          - { platform: macos-arm64, machine: macos-15 }
    name: ${{ matrix.task }} ${{ matrix.platform }}
    runs-on: ${{ matrix.machine }}
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v6
        with: { persist-credentials: false }
      - uses: actions/setup-python@v6
        with: { python-version: "3.12" }
      - uses: actions/setup-node@v6
        with: { node-version: "24" }
      - run: rustup toolchain install stable --profile minimal --no-self-update && rustup default stable

      - name: Test the engine, the server and the command
        if: matrix.task == 'test'
        run: >-
          cargo test --locked --no-fail-fast
          -p blockdb -p blockdb-verifier -p blockdb-sha256 -p blockdb-storage -p blockdb-server -p blockdb-cli

      # Each of these installs its package, and runs a program with it.
      - name: Build and try the packages
        if: matrix.task == 'package'
        env:
          PLATFORM: ${{ matrix.platform }}
        run: |
          for language in command python node sql; do
            cargo xtask package "$language" --platform "$PLATFORM"
          done
          mkdir packages
          cp target/dist/command/blockdb-* target/dist/python/*.whl target/dist/node/blockdb-*-*.tgz packages/
          cp target/dist/sql/blockdb-sql-* target/dist/sql/*.whl packages/
      - name: Try the packages with glibc 2.17
        if: matrix.task == 'package' && runner.os == 'Linux'
        run: |
          docker run --rm --volume "$PWD/packages:/packages:ro" "quay.io/pypa/manylinux2014_$(uname -m)" sh -euxc '
            python=/opt/python/cp312-cp312/bin/python
            $python -m pip install --no-index --find-links /packages "blockdb[sql]"
            $python -c "import blockdb; blockdb.open(\"/tmp/data\").close()"
            $python -m blockdb --db /tmp/data sql "select 1"
            $python -m blockdb demo'
      - uses: actions/upload-artifact@v7
        if: matrix.task == 'package'
        with:
          name: ${{ matrix.platform }}
          path: packages/
          if-no-files-found: error

  android:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v6
        with: { persist-credentials: false }
      - uses: actions/setup-java@v5
        with: { distribution: temurin, java-version: "17" }
      - uses: gradle/actions/setup-gradle@v5
        with: { gradle-version: "8.14.3" }
      - run: |
          rustup toolchain install stable --profile minimal --no-self-update && rustup default stable
          rustup target add aarch64-linux-android armv7-linux-androideabi x86_64-linux-android i686-linux-android
          cargo install cargo-ndk --locked --version 4.1.2
      - run: sh bindings/mobile/kotlin/aar.sh
      - name: Let the emulator use KVM
        run: sudo chmod 666 /dev/kvm
      - name: Play the scenarios in an emulator
        uses: reactivecircus/android-emulator-runner@v2
        with:
          api-level: 35
          arch: x86_64
          script: gradle --project-dir bindings/mobile/kotlin/android/device connectedDebugAndroidTest
      - uses: actions/upload-artifact@v7
        with: { name: phone-android, path: target/sdk/blockdb.aar, if-no-files-found: error }

  ios:
    runs-on: macos-15
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v6
        with: { persist-credentials: false }
      - run: |
          rustup toolchain install stable --profile minimal --no-self-update && rustup default stable
          rustup target add aarch64-apple-ios aarch64-apple-ios-sim x86_64-apple-ios aarch64-apple-darwin x86_64-apple-darwin
      - run: sh bindings/mobile/swift/xcframework.sh
      - name: Pack the package
        run: >-
          tar -czf blockdb-swift.tar.gz -C bindings/mobile/swift
          Package.swift Sources Tests Example App blockdbFFI.xcframework
      - name: Play the scenarios in a simulator
        working-directory: bindings/mobile/swift
        run: >-
          TEST_RUNNER_BLOCKDB_TESTS="$GITHUB_WORKSPACE/tests"
          xcodebuild test -scheme BlockDB-Package -destination 'platform=iOS Simulator,name=iPhone 16'
          -only-testing:BlockDBTests/ConformanceTests -only-testing:BlockDBTests/AppTests
      - uses: actions/upload-artifact@v7
        with: { name: phone-ios, path: blockdb-swift.tar.gz, if-no-files-found: error }

  release:
    needs: [platform, android, ios]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v6
        with: { persist-credentials: false }
      - uses: actions/setup-python@v6
        with: { python-version: "3.12" }
      - uses: actions/setup-node@v6
        with: { node-version: "24" }
      - run: rustup toolchain install stable --profile minimal --no-self-update && rustup default stable
      - uses: actions/download-artifact@v8
        with: { path: packages, merge-multiple: true }
      # This also adds the checker, blockdb-checker-VERSION.html.
      - run: cargo xtask release packages
      - uses: actions/upload-artifact@v7
        with: { name: release, path: packages/, if-no-files-found: error }

  # Only this job can write to the repository, and it runs no code of the project.
  publish:
    needs: release
    if: startsWith(github.ref, 'refs/tags/v')
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with: { name: release, path: packages }
      - name: Attach the packages to the release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
          TAG: ${{ github.ref_name }}
        run: |
          gh release view "$TAG" > /dev/null || gh release create "$TAG" --verify-tag --title "$TAG" --notes "See CHANGELOG.md"
          gh release upload "$TAG" packages/* --clobber
