# shellcheck shell=bash
# Sourced by the scripts of the local engine: its paths, and those of the Kubernetes binaries that it shares with tests/kubernetes/local-cluster.
export KIND_CACHE=${KIND_CACHE:-$HOME/.cache/holdfast/kind} KIND_STATE=${KIND_STATE:-/var/lib/kind-local}
export KUBECONFIG=${KUBECONFIG:-$KIND_STATE/kubeconfig}
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/../local-cluster/env.sh"
# The name of the network namespace and of the cgroup in which the engine and the nodes run.
export KIND_NS=${KIND_NS:-kind-local}
export KIND_IMAGE=local/kind-node:v$KUBE_VERSION
KIND_ARCHIVE=$KIND_CACHE/node-$KUBE_VERSION-$(cat "$(dirname "${BASH_SOURCE[0]}")"/{make-node-image,addons.py} | cksum | cut -d' ' -f1).tar
export KIND_ARCHIVE DOCKER_HOST=unix://$KIND_STATE/docker.sock DOCKER_CONFIG=$KIND_STATE/client KIND_EXPERIMENTAL_PROVIDER=docker
export PATH="$KIND_CACHE/bin:$KIND_CACHE/tools/usr/bin:$KIND_CACHE/tools/usr/sbin:$PATH"
