name: dist
on:
  push:
    tags: ["v*"]
  workflow_dispatch:
permissions:
  contents: read
jobs:
  dist:
    strategy:
      fail-fast: false
      matrix:
        include:
          - {arch: x86_64, runner: ubuntu-24.04}
          - {arch: aarch64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    # The programs need the glibc of their build or a newer one, so they are built on an old distribution.
    container: rust:bookworm
    steps:
      - uses: actions/checkout@v4
      - uses: mamba-org/setup-micromamba@v2
      - run: rustup component add llvm-tools
      - run: make dist
      - uses: actions/upload-artifact@v4
        with: {name: "dist-${{ matrix.arch }}", path: dist}
