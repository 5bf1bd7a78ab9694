# Default values of the chart. `helm show values helm/holdfast` prints this file.

# Replaces the chart's name in the names of the operator's objects, which are RELEASE-NAME-operator.
nameOverride: ""
# Replaces those names entirely.
fullnameOverride: ""
# Labels of all objects of the release except the CRDs. For the objects of a cluster, set `spec.labels` in the
# HoldfastCluster.
commonLabels: {}

# Omit the fixed user and group IDs from the operator's pod and the test pod, so that the platform assigns them. If null,
# they are omitted on OpenShift.
assignedUser: null

# One image contains both the operator and the Holdfast server. No image is published yet; the defaults match the
# image that `make image` builds.
image:
  repository: local/holdfast
  # If empty, the chart's appVersion is used.
  tag: dev
  # Image digest (sha256:...). Takes precedence over the tag.
  digest: ""
  pullPolicy: IfNotPresent
  # Names of image pull Secrets in the release namespace. Clusters set their own in `spec.image.pullSecrets`. Backup
  # Jobs use those of their ServiceAccount, and those in the cluster's `spec.podTemplate.spec.imagePullSecrets`.
  pullSecrets: []

operator:
  # One replica is active at a time (leader election). A standby takes over within 15 seconds; starting a new pod can
  # take longer.
  replicas: 1
  # error, warn, info, debug or trace.
  logLevel: info
  # json or text.
  logFormat: json
  resources:
    requests:
      cpu: 50m
      memory: 64Mi
    limits:
      memory: 256Mi
  podLabels: {}
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  # If empty, several replicas are spread across Kubernetes nodes where possible.
  topologySpreadConstraints: []
  priorityClassName: ""
  # Merged into the security context of the operator's pod and the test pod, for example to set another `runAsUser`.
  podSecurityContext: {}

# Namespaces that the operator watches; all namespaces if empty. It gets permissions on workloads only in these. They
# include reading Secrets, because a HoldfastConfig can take its value from one.
# A tenant of a secured cluster (`spec.security.tenants`) needs to be watched to get the cluster's CA and to use
# HoldfastAccess resources.
watchNamespaces: []

rbac:
  # Let the operator read the cluster-scoped Nodes, PersistentVolumes and StorageClasses, and patch PersistentVolumes
  # (for `spec.storage.onScaleIn: RetainVolume`). If false, members whose Kubernetes node was deleted are reported but
  # not replaced, and the operator cannot check whether volumes can be expanded. With `watchNamespaces`, it then cannot
  # see that a tenant's namespace was deleted either: remove such a tenant from the cluster's spec or from that list.
  clusterReader: true
  # Add the Holdfast resources to the built-in `view`, `edit` and `admin` ClusterRoles.
  aggregatedRoles: true

crds:
  # Install and upgrade the CRDs with this release. CRDs are cluster-scoped: with several releases, enable this in only
  # one of them.
  enabled: true
  # Keep the CRDs when the release is uninstalled. Warning: deleting the CRDs deletes every HoldfastCluster.
  keep: true

# An initial HoldfastCluster in the release namespace. The operator creates it and applies it again whenever these
# values change. Uninstalling the release keeps it. If you delete it, it is not recreated until these values change.
# Helm rejects an invalid spec, except for `podTemplate.spec`, which the operator checks. `--wait` waits only for the
# operator; the release notes show how to wait for the cluster.
cluster:
  enabled: false
  name: holdfast
  # The HoldfastCluster spec; see `kubectl explain holdfastcluster.spec`. Without `security`, a new cluster requires
  # TLS and enforces access control, and a running one keeps its mode.
  spec: {}

# Keep one operator pod running while Kubernetes nodes are drained. Applies only if `operator.replicas` is above 1.
podDisruptionBudget:
  enabled: true

# Restrict ingress to the operator and to the members of all its clusters, port by port.
# Requires a network plugin that enforces NetworkPolicies.
# Egress is not restricted. If your own policies do that, allow the members of a secured cluster to reach the Kubernetes
# API server and any OIDC issuers: the leader fetches their signing keys. Allow the operator to reach `spec.standby.endpoints`.
networkPolicy:
  enabled: false
  # Sources allowed to reach the APIs (ports 7700, 2379 and 2181), in the format of a NetworkPolicy's `from`; all if empty.
  # For an open cluster, this is the only protection of its locks and keys.
  clients: []
  # Clusters with other clients, in any existing namespace: `{namespace: data, name: prod, clients: [...]}`.
  clusters: []

# A ServiceMonitor (Prometheus Operator) for the operator's metrics. For the metrics of a cluster's members, set
# `spec.monitoring.serviceMonitor` in the HoldfastCluster.
serviceMonitor:
  enabled: false
  # Additional labels, such as the one that your Prometheus selects ServiceMonitors by.
  labels: {}

# A PrometheusRule with alerts for members, clusters and the operator.
prometheusRule:
  enabled: false
  # Additional labels, such as the one that your Prometheus selects rules by.
  labels: {}
  # URL of your copy of docs/guides/runbooks.md. If set, each alert gets a `runbook_url` annotation that links to its section.
  runbookUrl: ""

# A ConfigMap with the Grafana dashboard, for Grafana's dashboard sidecar.
grafanaDashboard:
  enabled: false
  # The label that the sidecar selects ConfigMaps by, and any others.
  labels:
    grafana_dashboard: "1"
  # Annotations, such as the one that names the dashboard's folder.
  annotations: {}

# `helm test` acquires and releases a lock.
test:
  # The cluster to test, as http://NAME.NAMESPACE.svc:7700. Defaults to the initial cluster (`cluster.enabled`). For a
  # secured cluster, use https://; the release namespace must be the cluster's namespace or one of its tenants.
  endpoint: ""
