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
      image: rust:1.95.0-bookworm
      options: --init --shm-size=1g ${{ matrix.part == 'network' && '--privileged' || '' }}
    env:
      CARGO_INCREMENTAL: 0
    steps:
      - uses: actions/checkout@v5
      - name: Let root use the checkout
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-node@v5
        with:
          node-version: 20
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: apt-get update && apt-get install -y --no-install-recommends python3-pip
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
