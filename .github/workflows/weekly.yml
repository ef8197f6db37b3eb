# This workflow passes actionlint, but has not run on a host yet.
name: Weekly

on:
  schedule:
    - cron: "17 4 * * 0"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  list-parts:
    runs-on: ubuntu-latest
    timeout-minutes: 15
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install
      - id: list
        shell: bash
        run: |
          parts=$(cargo --locked xtask release --list | jq -Rnc '[inputs | split(" ")[0]]')
          echo "parts=$parts" >>"$GITHUB_OUTPUT"

  # Each part has its own job, so that the parts share neither a job's time limit nor its disk.
  release-gate:
    needs: list-parts
    strategy:
      fail-fast: false
      max-parallel: 6
      matrix:
        part: ${{ fromJSON(needs.list-parts.outputs.parts) }}
    runs-on: ubuntu-latest
    timeout-minutes: 180
    # The setup is that of `full-suite` in ci.yml. The part `network` also needs to configure the container's network.
    container:
      image: rust:1.100.1-trixie
      options: --init --shm-size=1g ${{ matrix.part == 'network' && '--privileged' || '' }}
    env:
      CARGO_INCREMENTAL: 0
    steps:
      - uses: actions/checkout@v5
      - name: Let root use the checkout
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # The tests' tools need newer versions than Debian's.
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          cache: false
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - uses: stCarolas/setup-maven@v5
        with:
          maven-version: 3.10.3
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: rustup toolchain install
      - run: cargo --locked xtask release ${{ matrix.part }}
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: test-logs-${{ matrix.part }}
          path: target/test-logs

  # The PostgreSQL store uses items of sqlx that are exempt from semver, and applications do not use our lock file.
  newest-dependencies:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install
      - run: cargo update
      - run: cargo check -p relaybus-stores --no-default-features --features postgres
      - run: cargo check -p relaybus-stores --no-default-features --features sqlx-0_8
