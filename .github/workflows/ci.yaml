# Checked with actionlint. It has not run on GitHub yet.
name: ci
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
jobs:
  checks:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The tests create disks and networks, and install Debian's packages.
    container:
      image: rust:bookworm
      options: --privileged --init --volume /dev:/dev
    steps:
      - uses: actions/checkout@v4
      - uses: dtolnay/rust-toolchain@master
        with: {toolchain: "1.95", components: "clippy, rustfmt"}
      - uses: mamba-org/setup-micromamba@v2
      - run: make verify
      - run: make test
      - run: make test-ecosystem
      - run: make manual
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
      - uses: mamba-org/setup-micromamba@v2
      - run: .ci/check-dependencies advisories
