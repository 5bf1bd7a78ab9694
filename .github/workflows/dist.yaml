# Checked with actionlint. It has not run on GitHub yet.
name: dist
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  dist:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container: rust:bookworm
    steps:
      - uses: actions/checkout@v4
      - run: rustup component add llvm-tools
      - run: make dist
      - uses: actions/upload-artifact@v4
        with: {name: dist, path: dist}
