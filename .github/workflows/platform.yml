# Tests BlockDB on a machine of one platform. If the tests pass, it builds, tries and uploads the packages. packages.yml calls it.
name: platform

on:
  workflow_call:
    inputs:
      platform: { type: string, required: true }
      machine: { type: string, required: true }

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  test:
    runs-on: ${{ inputs.machine }}
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v6
        with: { persist-credentials: false }
      - uses: actions/setup-python@v6
        with: { python-version: "3.15" }
      - uses: actions/setup-node@v6
        with: { node-version: "26" }
      - run: rustup toolchain install stable --profile minimal --no-self-update && rustup default stable
      - name: Test the engine, the server and the command
        run: >-
          cargo test --locked --no-fail-fast
          -p blockdb -p blockdb-verifier -p blockdb-sha256 -p blockdb-storage -p blockdb-server -p blockdb-cli
          -p blockdb-arguments -p blockdb-command -p blockdb-server-add-ons
          -p blockdb-peer-user --features blockdb-peer-user/single-user-tests

  package:
    needs: test
    runs-on: ${{ inputs.machine }}
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v6
        with: { persist-credentials: false }
      - uses: actions/setup-python@v6
        with: { python-version: "3.15" }
      - uses: actions/setup-node@v6
        with: { node-version: "26" }
      - run: rustup toolchain install stable --profile minimal --no-self-update && rustup default stable
      # Each of these installs its package, and runs a program with it.
      - name: Build and try the packages
        env:
          PLATFORM: ${{ inputs.platform }}
        run: |
          for language in command python node sql; do
            cargo xtask package "$language" --platform "$PLATFORM"
          done
          mkdir packages
          cp target/dist/command/blockdb-* target/dist/python/*.whl target/dist/node/blockdb-*-*.tgz packages/
          cp target/dist/sql/blockdb-sql-* target/dist/sql/*.whl packages/
      - name: Try the packages with glibc 2.17
        if: runner.os == 'Linux'
        run: |
          docker run --rm --volume "$PWD/packages:/packages:ro" "quay.io/pypa/manylinux2014_$(uname -m)" sh -euxc '
            python=/opt/python/cp315-cp315/bin/python
            $python -m pip install --no-index --only-binary :all: --find-links /packages "blockdb[sql]"
            $python -c "import blockdb; blockdb.open(\"/tmp/data\").close()"
            $python -m blockdb --db /tmp/data sql "select 1"
            $python -m blockdb demo'
      - uses: actions/upload-artifact@v7
        with:
          name: packages-${{ inputs.platform }}
          path: packages/
          if-no-files-found: error
