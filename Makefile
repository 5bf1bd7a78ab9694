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
SIM := $(IN_ENV) .ci/run-sim $(if $(FOCUS),--focus='$(FOCUS)')

.PHONY: bench dist e2e e2e-kind help image manual pgo release-build run schemathesis sim soak soak-status test test-ecosystem verify verify-rust

help:
	@echo 'make run           Build, and run a three-node cluster on this machine until Ctrl-C.'
	@echo 'make test          Run the short tests that need no browser, database or Kubernetes.'
	@echo '                   TESTS=rest::locks,unit/holdfast_raft runs those whose names start that way.'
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
	@echo 'make soak          Run the tests at full size and on Kubernetes, in parts of at most 15 minutes; all take 5 hours.'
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
	@echo 'After any change, run make verify test. In addition, after a change of'
	@echo '  Raft or storage                      make sim, and make soak PARTS=raft,storage'
	@echo '  a stored format or a peer message    make soak PARTS=upgrade'
	@echo '  an API, a client or the console      make test-ecosystem CHANGED=1'
	@echo '  the operator or the chart            make e2e'
	@echo 'docs/internals/development.md has the whole table.'

run:
	@$(IN_ENV) .ci/build-to-run $(SELECTION) --bin holdfast
	@.ci/run-holdfast dev --data-dir .holdfast

test:
	@$(IN_ENV) .ci/run-tests test --only='$(TESTS)'

test-ecosystem:
	@$(IN_ENV) .ci/run-tests ecosystem $(if $(filter 1,$(CHANGED)),--changed)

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
	@$(IN_ENV) env BENCH_PROFILE=quick .ci/run-bench $(BENCH)
else
	@.ci/build-release holdfast
	@$(IN_ENV) .ci/run-bench $(BENCH)
endif

image:
ifeq ($(PROFILE),release)
	@$(MAKE) --no-print-directory release-build
else
	@$(IN_ENV) .ci/build $(SELECTION) --bin holdfast --bin holdfast-operator
endif
	@$(IN_ENV) env PROFILE=$(PROFILE) .ci/make-image $(TAG)

pgo:
	@$(IN_ENV) .ci/make-pgo-profile --refresh

release-build:
	@.ci/build-release holdfast holdfast-operator

dist: release-build
	@env HOLDFAST_ROCKSDB=source $(IN_ENV) .ci/make-dist

manual:
	@.ci/make-manual

schemathesis:
	@$(IN_ENV) .ci/build $(SELECTION) --bin holdfast
	@$(IN_ENV) .ci/run-schemathesis $(SECONDS)

e2e:
	@$(IN_ENV) .ci/run-e2e $(SELECTION)

e2e-kind:
	@$(IN_ENV) .ci/run-e2e --kind $(SELECTION)

soak:
	@$(IN_ENV) .ci/run-tests soak --parts='$(PARTS)' $(if $(MINUTES),--minutes='$(MINUTES)')

soak-status:
	@.ci/run-tests soak-status

verify:
	@$(IN_ENV) cargo fmt --all --check
	@.ci/check-dependencies licenses bans sources
	@# An incremental build often leaves a core idle. This is a pipeline, because Ctrl-C does not reach background jobs.
	@nice .ci/check-scripts >&2 | $(MAKE) --no-print-directory verify-rust
	@$(IN_ENV) .ci/check-crds $(SELECTION)
	@$(IN_ENV) sh -c '"$$(.ci/tools/get-chart-tools)/python" .ci/make-reference "$$CARGO_TARGET_DIR/debug"'
	@.ci/check-chart

verify-rust:
	@$(IN_ENV) cargo clippy $(SELECTION) --all-targets -- -D warnings
	@$(IN_ENV) env RUSTDOCFLAGS='-D warnings' cargo doc -p holdfast-api -p holdfast-crds --all-features --locked --no-deps --document-private-items
	@$(IN_ENV) .ci/build $(SELECTION) --bins --examples
