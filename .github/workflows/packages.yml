# Tests BlockDB on machines of each platform, and builds the packages there. A tag such as v0.3.0 attaches them to the
# release of this name. To build them without a release, start the workflow by hand.
#
# Only Linux x64 must succeed. The other platforms are experimental: one that fails uploads no packages, and the release
# notes say that it is left out.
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
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v6
        with: { persist-credentials: false }
      - name: Compare the tag with the version
        if: github.ref_type == 'tag'
        run: sh .github/check-tag.sh "$GITHUB_REF_NAME"

  linux-x64:
    needs: version
    uses: ./.github/workflows/platform.yml
    with: { platform: linux-x64, machine: ubuntu-24.04 }

  experimental:
    needs: version
    strategy:
      fail-fast: false
      matrix:
        include:
          - { platform: linux-arm64, machine: ubuntu-24.04-arm }
          - { platform: windows-x64, machine: windows-2025 }
          - { platform: macos-x64, machine: macos-15-intel }
          - { platform: macos-arm64, machine: macos-15 }
    uses: ./.github/workflows/platform.yml
    with:
      platform: ${{ matrix.platform }}
      machine: ${{ matrix.machine }}

  android:
    needs: version
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v6
        with: { persist-credentials: false }
      - uses: actions/setup-java@v5
        with: { distribution: temurin, java-version: "25" }
      - uses: gradle/actions/setup-gradle@v5
        with: { gradle-version: "9.1.0" }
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
        with: { name: packages-android, path: target/sdk/blockdb.aar, if-no-files-found: error }

  ios:
    needs: version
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
          tar -czf blockdb-swift.tar.gz LICENSE THIRD-PARTY-NOTICES -C bindings/mobile/swift
          Package.swift Sources Tests Example App blockdbFFI.xcframework
      - name: Play the scenarios in a simulator
        working-directory: bindings/mobile/swift
        run: >-
          TEST_RUNNER_BLOCKDB_TESTS="$GITHUB_WORKSPACE/tests"
          xcodebuild test -scheme BlockDB-Package -destination 'platform=iOS Simulator,name=iPhone 16'
          -only-testing:BlockDBTests/ConformanceTests -only-testing:BlockDBTests/AppTests
      - uses: actions/upload-artifact@v7
        with: { name: packages-ios, path: blockdb-swift.tar.gz, if-no-files-found: error }

  release:
    needs: [linux-x64, experimental, android, ios]
    # Without a function such as `cancelled`, any failed job before this one would skip it.
    if: ${{ !cancelled() && needs.linux-x64.result == 'success' }}
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v6
        with: { persist-credentials: false }
      - uses: actions/setup-python@v6
        with: { python-version: "3.15" }
      - uses: actions/setup-node@v6
        with: { node-version: "26" }
      - run: rustup toolchain install stable --profile minimal --no-self-update && rustup default stable
      - uses: actions/download-artifact@v8
        with: { pattern: packages-*, path: packages, merge-multiple: true }
      - run: cargo xtask release packages
      - run: cat packages/RELEASE-NOTES.md >> "$GITHUB_STEP_SUMMARY"
      - uses: actions/upload-artifact@v7
        with: { name: release, path: packages/, if-no-files-found: error, overwrite: true }

  # Only this job can write to the repository, and it runs no code of the project.
  publish:
    needs: release
    if: ${{ !cancelled() && needs.release.result == 'success' && github.ref_type == 'tag' }}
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
          gh release view "$TAG" > /dev/null || gh release create "$TAG" --verify-tag --draft --title "$TAG" --notes ""
          gh release upload "$TAG" packages/* --clobber
          gh release edit "$TAG" --notes-file packages/RELEASE-NOTES.md --draft=false

  manual:
    needs: version
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v6
        with: { persist-credentials: false }
      - uses: mamba-org/setup-micromamba@v2
      - run: sh .github/manual/build.sh
        env:
          SOURCES_URL: ${{ github.server_url }}/${{ github.repository }}/blob/${{ github.ref_name }}
      - uses: actions/upload-pages-artifact@v4
        with: { path: target/manual }

  # The site shows the manual of the last published release.
  publish-manual:
    needs: [manual, publish]
    if: ${{ !cancelled() && needs.manual.result == 'success' && needs.publish.result == 'success' }}
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      pages: write
      id-token: write
    environment:
      name: github-pages
      url: ${{ steps.pages.outputs.page_url }}
    steps:
      - id: pages
        uses: actions/deploy-pages@v4
