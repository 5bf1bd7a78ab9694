# Entry points for people and for CI. After `make setup`, which every build calls, plain `cargo` commands work too.

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
.NOTPARALLEL:

# Some runners have no HOME.
export HOME ?= $(shell getent passwd "$$(id -u)" | cut -d: -f6)
export PATH := $(PATH):$(HOME)/.cargo/bin
export CARGO_TARGET_DIR ?= $(CURDIR)/target
# The tests use this checkout's build.
unexport HOLDFAST_BIN

# A smaller selection than the default packages can change the features of shared dependencies, and so compile them again.
SELECTION := --workspace --locked
SIM := .ci/run-sim $(if $(FOCUS),--focus='$(FOCUS)')
# Every test notes here which responses it saw. Together they must have seen all that the OpenAPI document has.
LEDGER := $(shell realpath -m '$(CARGO_TARGET_DIR)/ledger')
COMMA := ,

BUILDING := bench dist e2e e2e-if-changed e2e-kind image pgo release-build run schemathesis sim soak test test-all test-ecosystem verify
.PHONY: $(BUILDING) help manual setup soak-status verify-rust
$(BUILDING): setup

help:
	@echo 'make run           Build, and run a three-node cluster on this machine until Ctrl-C.'
	@echo 'make setup         Install what a build needs, and configure Cargo. The other targets call it.'
	@echo 'make test          Run cargo test: the tests that need no root, speed or outside program.'
	@echo '                   TESTS=rest::locks,watch:: runs those whose names contain one of these texts.'
	@echo 'make test-all      Also run the tests of faults and load, and a short simulation, on an optimized server.'
	@echo '                   TESTS=disks:: selects from all tests, those of the ecosystem and the soak too.'
	@echo 'make test-ecosystem'
	@echo '                   Run the tests with Chromium, the clients, Patroni, S3, Prometheus and nginx.'
	@echo '                   CHANGED=1 skips those that have passed here with the same files.'
	@echo 'make verify        Check format, lints, documentation, generated files and the chart. Changes nothing;'
	@echo '                   HOLDFAST_BLESS=1 updates the generated files.'
	@echo 'make sim           Simulate whole clusters under faults on all cores, for ten minutes or for MINUTES=60.'
	@echo '                   SEED=N replays one seed with its timeline; BUGS=all shows that it finds the seeded bugs.'
	@echo 'make e2e           Run the smoke suite on the Kubernetes of KUBECONFIG, or else on a local one (needs root, Debian 12'
	@echo '                   and micromamba). SUITES=all runs the other suites; KUBE_VERSION=1.29.4 selects another version.'
	@echo 'make e2e-kind      The same on kind. Needs Docker, kind, kubectl and helm, or else what make e2e needs.'
	@echo 'make soak          Run the tests at full size and on Kubernetes, in parts of at most 15 minutes; all take 7 hours.'
	@echo '                   PARTS=raft,etcd runs those parts, and MINUTES=25 the most overdue ones that fit.'
	@echo 'make soak-status   List the parts with their last results.'
	@echo 'make image         Pack the image local/holdfast:dev into dist/holdfast.tar, without a container engine.'
	@echo '                   For production: make image TAG=1.0 PROFILE=release'
	@echo 'make manual        Build the manual, with a search, into dist/manual, and check its links.'
	@echo 'make dist          Build the release archive, the image, the chart and the clients into dist/, with checksums.'
	@echo 'make pgo           Record the profile that optimizes a release build. make dist and make bench reuse the last one.'
	@echo 'make bench         Benchmark a release build beside etcd. Takes an hour after the build; BENCH="put get --seconds 5" selects'
	@echo '                   scenarios, and BENCH=--help lists the options. BENCH=--headline and BENCH=--scaling'
	@echo '                   measure the tables of the documentation. QUICK=1 builds incrementally, to measure a change.'
	@echo 'make schemathesis  Fuzz the REST API against its OpenAPI document for ten minutes, or for SECONDS=60.'
	@echo
	@echo 'After any change, run make verify test-all. In addition, after a change of'
	@echo '  Raft or storage                      make sim, and make soak PARTS=raft,storage'
	@echo '  a stored format or a peer message    make soak PARTS=upgrade'
	@echo '  an API, a client or the console      make test-ecosystem CHANGED=1'
	@echo '  the operator or the chart            make e2e'
	@echo 'docs/internals/development.md has the whole table.'

setup:
	@.ci/setup

run:
	cargo build --locked --bin holdfast
	@.ci/run-holdfast dev --data-dir .holdfast

# More threads than cores, because most black-box tests wait for timers.
test: export RUST_TEST_THREADS ?= $(shell echo $$(($$(nproc) * 2)))
test:
	@rm -rf '$(LEDGER)'
	@mkdir -p '$(LEDGER)'
	HOLDFAST_LEDGER='$(LEDGER)' cargo test --locked --no-fail-fast $(if $(TESTS),-- $(subst $(COMMA), ,$(TESTS)) | .ci/require-tests)

ifeq ($(TESTS),)
test-all: test
	@HOLDFAST_LEDGER='$(LEDGER)' .ci/run-tests rest
else
test-all:
	@.ci/run-tests only $(subst $(COMMA), ,$(TESTS))
endif

test-ecosystem:
	@.ci/run-tests ecosystem $(if $(filter 1,$(CHANGED)),--changed)

sim:
ifneq ($(SEED),)
	@$(SIM) replay '$(SEED)' $(if $(BUGS),--bug='$(BUGS)') $(if $(LOG),--log='$(LOG)')
else ifneq ($(BUGS),)
	@$(SIM) bugs $(filter-out all,$(BUGS))
else
	@$(SIM) sweep --minutes='$(or $(MINUTES),10)'
endif

bench:
ifeq ($(QUICK),1)
	@BENCH_PROFILE=quick .ci/run-bench $(BENCH)
else
	@.ci/build-release holdfast
	@.ci/run-bench $(BENCH)
endif

image:
ifeq ($(PROFILE),release)
	@$(MAKE) --no-print-directory release-build
	@.ci/make-image $(or $(TAG),dev) '$(CARGO_TARGET_DIR)'/release/{holdfast,holdfast-operator}
else
	@cargo build $(SELECTION) --profile optimized --bin holdfast
	@cargo build $(SELECTION) --bin holdfast-operator
	@.ci/make-image $(or $(TAG),dev) '$(CARGO_TARGET_DIR)'/{optimized/holdfast,debug/holdfast-operator}
endif

pgo:
	@.ci/make-pgo-profile --refresh

release-build:
	@.ci/build-release holdfast holdfast-operator

dist: release-build
	@.ci/make-dist
	@.ci/check-dist

manual:
	@.ci/make-manual

schemathesis:
	@cargo build $(SELECTION) --bin holdfast
	@.ci/run-schemathesis $(SECONDS)

e2e:
	@.ci/run-e2e $(SELECTION)

e2e-if-changed:
	@.ci/run-tests smoke-if-changed

e2e-kind:
	@.ci/run-e2e --kind $(SELECTION)

soak:
	@.ci/run-tests soak --parts='$(PARTS)' $(if $(MINUTES),--minutes='$(MINUTES)')

soak-status:
	@.ci/run-tests soak-status

verify:
	@cargo fmt --all --check
	@.ci/check-dependencies licenses bans sources
	@# An incremental build often leaves a core idle. This is a pipeline, because Ctrl-C does not reach background jobs.
	@nice .ci/check-scripts >&2 | $(MAKE) --no-print-directory verify-rust
	@.ci/check-crds $(SELECTION)
	@"$$(.ci/tools/get-chart-tools)/python" .ci/make-reference "$$CARGO_TARGET_DIR/debug"
	@.ci/check-chart

verify-rust:
	@cargo clippy $(SELECTION) --all-targets -- -D warnings
	@cargo clippy -p holdfast --no-default-features --locked -- -D warnings
	@RUSTDOCFLAGS='-D warnings' cargo doc -p holdfast-api -p holdfast-crds --all-features --locked --no-deps --document-private-items
	@cargo build $(SELECTION) --bins
