# Runs the checks that CI leaves out. `xtask/src/checks/plan.rs` lists them.
name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  nightly:
    runs-on: ubuntu-24.04
    # Debian 12 has PostgreSQL 15, with which the tests of SQL compare their results.
    container: { image: "rust:1.100-bookworm", options: --init }
    timeout-minutes: 350
    steps:
      - uses: actions/checkout@v6
        # The checks of upgrades and of earlier programs read earlier commits.
        with: { persist-credentials: false, fetch-depth: 0 }
      - uses: actions/setup-node@v6
        with: { node-version: "26" }
      - uses: actions/setup-go@v6
        with: { go-version: "1.27", cache: false }
      - uses: actions/setup-java@v5
        with: { distribution: temurin, java-version: "25" }
      - uses: stCarolas/setup-maven@v5
        with: { maven-version: "3.10.3" }
      # The last version is `python3`. One client of SQL has no build for it.
      - uses: actions/setup-python@v6
        with:
          python-version: |
            3.14
            3.15
      - uses: mamba-org/setup-micromamba@v2
      - name: Install the programs that the checks use
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup component add clippy rustfmt
          apt-get update
          apt-get install --yes --no-install-recommends \
            clang libclang-dev libfaketime nginx postgresql
      - run: cargo xtask test --nightly
