# .ci/run checks every change. .ci/full runs weekly and on request, with one job for each of its steps.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * 0"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  plan:
    runs-on: ubuntu-latest
    outputs:
      commands: ${{ steps.list.outputs.commands }}
    steps:
      - uses: actions/checkout@v5
      - id: list
        shell: bash
        run: |
          echo .ci/run >commands
          case $GITHUB_EVENT_NAME in
            schedule | workflow_dispatch) .ci/full --list | sed 's|^|.ci/full |' >>commands ;;
          esac
          echo "commands=$(jq -Rnc '[inputs]' commands)" >>"$GITHUB_OUTPUT"

  check:
    name: ${{ matrix.command }}
    needs: plan
    strategy:
      fail-fast: false
      matrix:
        command: ${{ fromJSON(needs.plan.outputs.commands) }}
    runs-on: ubuntu-latest
    timeout-minutes: 240
    container:
      # Debian 12 has etcd 3.4. The tests create namespaces and mounts, and need an init that reaps orphans.
      image: rust:1.100-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          # Earlier releases are built from the history.
          fetch-depth: 0
      - run: git config --global --add safe.directory "$PWD" && rustup component add clippy rustfmt
      # Debian's Python and Node.js are too old.
      - uses: mamba-org/setup-micromamba@v3
      - run: |
          micromamba create --yes --prefix /opt/languages -c conda-forge "python=$(cat .python-version)" nodejs=26
          echo /opt/languages/bin >>"$GITHUB_PATH"
      - if: matrix.command != '.ci/run'
        run: apt-get update && apt-get install -y age etcd-client etcd-server iproute2 musl-tools
      - if: matrix.command == '.ci/full embedding'
        run: apt-get install -y libprotobuf-dev protobuf-compiler
      - if: matrix.command == '.ci/full portable'
        run: apt-get install -y --no-install-recommends dnsmasq-base prometheus
      - if: matrix.command == '.ci/full counts'
        run: apt-get install -y valgrind
      - if: matrix.command == '.ci/full guest'
        run: apt-get install -y e2fsprogs mmdebstrap qemu-system-x86
      - if: matrix.command == '.ci/full etcd' || matrix.command == '.ci/full failover'
        uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          cache: false
      - run: ${{ matrix.command }}
