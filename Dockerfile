# One image for the operator and the nodes: `docker build -t local/holdfast:dev .`. Without an engine: `make image`.

FROM rust:1.89-bookworm AS build
# A release of Debian has one version of a package, and mends it.
# hadolint ignore=DL3008
RUN apt-get update && apt-get install -y --no-install-recommends libclang-dev && rm -rf /var/lib/apt/lists/*
WORKDIR /source
COPY Cargo.toml Cargo.lock README.md ./
COPY .ci/as-shipped .ci/unity-c++ .ci/
COPY crds crds
COPY docs docs
COPY operator operator
COPY service service
COPY tests tests
ARG HOLDFAST_COMMIT=unknown
RUN .ci/as-shipped -- cargo build --release --locked --package holdfast --package holdfast-operator

FROM debian:bookworm-slim
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /source/target/release/holdfast /source/target/release/holdfast-operator /usr/local/bin/
# Group 0 lets the image run under an arbitrary user ID, as on OpenShift.
RUN ln -s holdfast-operator /usr/local/bin/kubectl-holdfast && install -d -o 65532 -g 0 -m 775 /var/lib/holdfast
WORKDIR /var/lib/holdfast
USER 65532:65532
ENTRYPOINT ["holdfast"]
