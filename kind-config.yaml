# A kind cluster with three workers in three zones. Used by `make e2e-kind`, or run:
#   kind create cluster --config kind-config.yaml
kind: Cluster
apiVersion: kind.x-k8s.io/v1alpha4
nodes:
  - role: control-plane
  - role: worker
    labels: {topology.kubernetes.io/zone: zone1}
  - role: worker
    labels: {topology.kubernetes.io/zone: zone2}
  - role: worker
    labels: {topology.kubernetes.io/zone: zone3}
