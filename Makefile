# Entry points for people and for CI. `.ci/in-build-env` installs what the build needs when it is missing, and sets
# the environment that all builds share, so that RocksDB compiles once for all of them.

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
.NOTPARALLEL:

IN_ENV := .ci/in-build-env
# All commands select the whole workspace: a smaller selection can change the features of shared dependencies, and
# so compile them again.
SELECTION := --workspace --locked
# Whatever is shipped or measured links RocksDB statically.
IN_RELEASE_ENV := env HOLDFAST_ROCKSDB=source $(IN_ENV)

.PHONY: bench dist e2e e2e-kind help image release-build run schemathesis soak test verify

help:
	@echo 'make run           Build, and run a three-node cluster on this machine until Ctrl-C.'
	@echo 'make test          Run the short form of every test, except those on Kubernetes.'
	@echo 'make verify        Check format, lints, documentation, generated files and the chart. Changes nothing;'
	@echo '                   HOLDFAST_BLESS=1 updates the generated files.'
	@echo 'make e2e           Run the smoke suite on the Kubernetes of KUBECONFIG, or else on a local one (needs root, Debian 12'
	@echo '                   and micromamba). SUITES=all runs the other suites; KUBE_VERSION=1.29.4 selects another version.'
	@echo 'make e2e-kind      The same on kind. This target has not been run yet: it needs a container engine.'
	@echo 'make soak          Run every test at full size, and all suites on Kubernetes. Takes 95 minutes.'
	@echo 'make image         Pack the image local/holdfast:dev into dist/holdfast.tar, without a container engine.'
	@echo '                   For production: make image TAG=1.0 PROFILE=release'
	@echo 'make dist          Build the release archive, the image and the chart into dist/, with checksums.'
	@echo 'make bench         Benchmark a release build beside etcd. Takes an hour; BENCH="put get --seconds 5" selects'
	@echo '                   scenarios, and BENCH=--help lists the options. BENCH=--headline and BENCH=--scaling'
	@echo '                   measure the tables of the documentation.'
	@echo 'make schemathesis  Fuzz the REST API against its OpenAPI document for ten minutes, or for SECONDS=60.'

run:
	@$(IN_ENV) .ci/build $(SELECTION) --bin holdfast
	@.ci/run-holdfast dev --data-dir .holdfast

test:
	@$(IN_ENV) .ci/run-tests $(SELECTION)

bench:
	@$(IN_RELEASE_ENV) .ci/run-bench $(BENCH)

image:
ifeq ($(PROFILE),release)
	@$(MAKE) --no-print-directory release-build
else
	@$(IN_ENV) .ci/build $(SELECTION) --bin holdfast --bin holdfast-operator
endif
	@$(IN_ENV) env PROFILE=$(PROFILE) .ci/make-image $(TAG)

# One package at a time, so that each gets the same features as from `cargo install`.
release-build:
	@$(IN_RELEASE_ENV) .ci/build --release --locked --package holdfast
	@$(IN_RELEASE_ENV) .ci/build --release --locked --package holdfast-operator

dist: release-build
	@$(IN_RELEASE_ENV) .ci/make-dist

schemathesis:
	@$(IN_ENV) .ci/build $(SELECTION) --bin holdfast
	@$(IN_ENV) .ci/run-schemathesis $(SECONDS)

e2e:
	@$(IN_ENV) .ci/run-e2e $(SELECTION)

e2e-kind:
	@$(IN_ENV) .ci/run-e2e --kind $(SELECTION)

soak:
	@.ci/run-soak

verify:
	@$(IN_ENV) cargo fmt --all --check
	@.ci/check-scripts
	@$(IN_ENV) cargo clippy $(SELECTION) --all-targets -- -D warnings
	@$(IN_ENV) env RUSTDOCFLAGS='-D warnings' cargo doc $(SELECTION) --no-deps --document-private-items
	@$(IN_ENV) .ci/build $(SELECTION) --bins --examples
	@$(IN_ENV) .ci/check-crds $(SELECTION)
	@$(IN_ENV) sh -c '"$$(.ci/get-chart-tools)/python" .ci/make-reference "$$CARGO_TARGET_DIR/debug"'
	@.ci/check-chart
