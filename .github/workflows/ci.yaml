name: ci
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
jobs:
  checks:
    strategy:
      fail-fast: false
      matrix:
        targets: [verify manual, test-all, test-ecosystem]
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
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cache/holdfast
            target
            /usr/local/cargo/registry
          key: ${{ matrix.targets }}-${{ hashFiles('Cargo.lock', '.ci/tools/*') }}
          restore-keys: ${{ matrix.targets }}-
      - run: make ${{ matrix.targets }}
        # The incremental state would not fit a repository's quota of caches.
        env: {CARGO_INCREMENTAL: "0"}
  client-on-macos:
    runs-on: macos-15
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - run: cargo build --locked --package holdfast-api --all-features
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
      - uses: mamba-org/setup-micromamba@v2
      - run: .ci/check-dependencies advisories
