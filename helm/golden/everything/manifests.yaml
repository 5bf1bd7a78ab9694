---
# Source: holdfast/templates/networkpolicy.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: holdfast-operator
  namespace: holdfast-system
  labels:
    app.kubernetes.io/name: holdfast-operator
    app.kubernetes.io/instance: holdfast
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.1.0
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: holdfast-operator
      app.kubernetes.io/instance: holdfast
  policyTypes: [Ingress]
  ingress:
    # Probes and metrics.
    - ports:
        - port: 8080

---
# Source: holdfast/templates/networkpolicy.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: holdfast-operator-nodes
  namespace: holdfast-system
  labels:
    app.kubernetes.io/name: holdfast-operator
    app.kubernetes.io/instance: holdfast
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.1.0
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: holdfast-node
  policyTypes: [Ingress]
  ingress:
    # Members reach each other on all ports.
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: holdfast-node
    # Backup Jobs, the operator and `helm test`.
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: holdfast-backup
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: holdfast-system
          podSelector:
            matchLabels:
              app.kubernetes.io/instance: holdfast
            matchExpressions:
              - key: app.kubernetes.io/name
                operator: In
                values: [holdfast-operator, holdfast-test]
      ports:
        - port: 7700
    # Clients.
    - ports:
        - port: 7700
      from:
        - podSelector:
            matchLabels:
              uses-locks: "yes"
    # Probes and metrics.
    - ports:
        - port: 7703

---
# Source: holdfast/templates/poddisruptionbudget.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: holdfast-operator
  namespace: holdfast-system
  labels:
    app.kubernetes.io/name: holdfast-operator
    app.kubernetes.io/instance: holdfast
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.1.0
spec:
  minAvailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: holdfast-operator
      app.kubernetes.io/instance: holdfast

---
# Source: holdfast/templates/serviceaccount.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: holdfast-operator
  namespace: holdfast-system
  labels:
    app.kubernetes.io/name: holdfast-operator
    app.kubernetes.io/instance: holdfast
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.1.0
# The operator's pods mount the token explicitly. Other pods that use this account by mistake get no token.
automountServiceAccountToken: false

---
# Source: holdfast/templates/first-cluster.yaml
# The operator creates the initial HoldfastCluster from this ConfigMap, because a Helm release cannot install both a
# CRD and a resource of that kind.
apiVersion: v1
kind: ConfigMap
metadata:
  name: holdfast-operator-first-cluster
  namespace: holdfast-system
  labels:
    app.kubernetes.io/name: holdfast-operator
    app.kubernetes.io/instance: holdfast
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.1.0
data:
  cluster.yaml: |
    apiVersion: holdfast.dev/v1alpha1
    kind: HoldfastCluster
    metadata:
      name: prod
      namespace: holdfast-system
    spec:
      replicas: 5
      storage:
        size: 20Gi

---
# Source: holdfast/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: holdfast-system:holdfast-operator
  labels:
    app.kubernetes.io/name: holdfast-operator
    app.kubernetes.io/instance: holdfast
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.1.0
rules:
  # `patch` is needed to add and remove finalizers.
  - apiGroups: [holdfast.dev]
    resources: [holdfastclusters, holdfastconfigs]
    verbs: [get, list, watch, patch]
  - apiGroups: [holdfast.dev]
    resources: [holdfastbackups, holdfastaccesses]
    verbs: [get, list, watch]
  - apiGroups: [holdfast.dev]
    resources: [holdfastclusters/status, holdfastconfigs/status, holdfastbackups/status, holdfastaccesses/status]
    verbs: [patch, update]
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list, watch, patch, delete]
  - apiGroups: [""]
    resources: [pods/status]
    verbs: [patch]
  - apiGroups: [""]
    resources: [pods/eviction]
    verbs: [create]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [""]
    resources: [services]
    verbs: [get, create, patch]
  # Secrets are updated only for clusters with `spec.security`: certificates and the admin token. Secrets that other
  # resources refer to are read by name and polled, not watched, so a change is picked up within a minute.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get, create, update]
  # The operator writes only the ConfigMaps that give pods the CA and the endpoint of a secured cluster.
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [get, list, watch, create, update, delete]
  # A tenant is identified by the UID of its namespace.
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [get, list, watch]
  - apiGroups: [cert-manager.io]
    resources: [certificates]
    verbs: [get, create, patch, delete]
  - apiGroups: [batch]
    resources: [jobs]
    verbs: [get, list, watch, create, delete]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [get, create, patch, delete]
  - apiGroups: [monitoring.coreos.com]
    resources: [servicemonitors]
    verbs: [get, create, patch, delete]
  # Kubernetes reports only in events why it cannot create a pod, or provision or mount a volume.
  - apiGroups: [""]
    resources: [events]
    verbs: [list]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]

---
# Source: holdfast/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: holdfast-system:holdfast-operator-machines
  labels:
    app.kubernetes.io/name: holdfast-operator
    app.kubernetes.io/instance: holdfast
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.1.0
rules:
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get, list]
  # `patch` is used only to retain a removed member's volume (`spec.storage.onScaleIn: RetainVolume`).
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [get, patch]
  - apiGroups: [storage.k8s.io]
    resources: [storageclasses]
    verbs: [get]

---
# Source: holdfast/templates/roles-for-people.yaml
# Kubernetes aggregates these rules into the built-in `view`, `edit` and `admin` ClusterRoles.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: holdfast-system:holdfast-operator-view
  labels:
    app.kubernetes.io/name: holdfast-operator
    app.kubernetes.io/instance: holdfast
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.1.0
    rbac.authorization.k8s.io/aggregate-to-view: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [holdfast.dev]
    resources: [holdfastclusters, holdfastclusters/scale, holdfastconfigs, holdfastbackups, holdfastaccesses]
    verbs: [get, list, watch]

---
# Source: holdfast/templates/roles-for-people.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: holdfast-system:holdfast-operator-edit
  labels:
    app.kubernetes.io/name: holdfast-operator
    app.kubernetes.io/instance: holdfast
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.1.0
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [holdfast.dev]
    resources: [holdfastclusters, holdfastclusters/scale, holdfastconfigs, holdfastbackups, holdfastaccesses]
    verbs: [create, patch, update, delete, deletecollection]

---
# Source: holdfast/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: holdfast-system:holdfast-operator
  labels:
    app.kubernetes.io/name: holdfast-operator
    app.kubernetes.io/instance: holdfast
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.1.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: holdfast-system:holdfast-operator
subjects:
  - kind: ServiceAccount
    name: holdfast-operator
    namespace: holdfast-system

---
# Source: holdfast/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: holdfast-system:holdfast-operator-machines
  labels:
    app.kubernetes.io/name: holdfast-operator
    app.kubernetes.io/instance: holdfast
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.1.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: holdfast-system:holdfast-operator-machines
subjects:
  - kind: ServiceAccount
    name: holdfast-operator
    namespace: holdfast-system

---
# Source: holdfast/templates/rbac.yaml
# Permissions in the operator's own namespace: leader election and the initial cluster.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: holdfast-operator-own
  namespace: holdfast-system
  labels:
    app.kubernetes.io/name: holdfast-operator
    app.kubernetes.io/instance: holdfast
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.1.0
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [holdfast-operator]
    verbs: [get, update]
  # The operator annotates this ConfigMap after applying the initial cluster.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [holdfast-operator-first-cluster]
    verbs: [get, patch]
  - apiGroups: [holdfast.dev]
    resources: [holdfastclusters]
    verbs: [create]

---
# Source: holdfast/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: holdfast-operator-own
  namespace: holdfast-system
  labels:
    app.kubernetes.io/name: holdfast-operator
    app.kubernetes.io/instance: holdfast
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.1.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: holdfast-operator-own
subjects:
  - kind: ServiceAccount
    name: holdfast-operator
    namespace: holdfast-system

---
# Source: holdfast/templates/servicemonitor.yaml
apiVersion: v1
kind: Service
metadata:
  name: holdfast-operator
  namespace: holdfast-system
  labels:
    app.kubernetes.io/name: holdfast-operator
    app.kubernetes.io/instance: holdfast
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.1.0
spec:
  # Headless: every operator replica has its own metrics and is scraped.
  clusterIP: None
  selector:
    app.kubernetes.io/name: holdfast-operator
    app.kubernetes.io/instance: holdfast
  ports:
    - name: http
      port: 8080
      targetPort: http

---
# Source: holdfast/templates/deployment.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: holdfast-operator
  namespace: holdfast-system
  labels:
    app.kubernetes.io/name: holdfast-operator
    app.kubernetes.io/instance: holdfast
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.1.0
spec:
  replicas: 2
  revisionHistoryLimit: 3
  selector:
    matchLabels:
      app.kubernetes.io/name: holdfast-operator
      app.kubernetes.io/instance: holdfast
  template:
    metadata:
      labels:
        team: storage
        app.kubernetes.io/name: holdfast-operator
        app.kubernetes.io/instance: holdfast
        app.kubernetes.io/version: "0.1.0"
        app.kubernetes.io/part-of: holdfast
        app.kubernetes.io/managed-by: Helm
        helm.sh/chart: holdfast-0.1.0
      annotations:
        example.com/why: because
    spec:
      serviceAccountName: holdfast-operator
      automountServiceAccountToken: true
      enableServiceLinks: false
      imagePullSecrets:
        - name: registry
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: operator
          image: "registry.example:5000/holdfast@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"
          imagePullPolicy: Always
          command: ["holdfast-operator", "run"]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            # Identifies this installation. Each cluster is annotated with the installation that owns it.
            - name: HOLDFAST_OPERATOR_ID
              value: "holdfast-system/holdfast"
            - name: HOLDFAST_OPERATOR_LEASE
              value: holdfast-operator
            - name: HOLDFAST_OPERATOR_FIRST_CLUSTER
              value: holdfast-operator-first-cluster
            # Default image for clusters that do not set `spec.image`.
            - name: HOLDFAST_IMAGE_REPOSITORY
              value: "registry.example:5000/holdfast"
            - name: HOLDFAST_IMAGE_TAG
              value: "0.1.0"
            - name: HOLDFAST_IMAGE_DIGEST
              value: "sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"
            - name: HOLDFAST_IMAGE_PULL_POLICY
              value: Always
            - name: HOLDFAST_LOG_LEVEL
              value: debug
            - name: HOLDFAST_LOG_FORMAT
              value: text
          ports:
            - name: http
              containerPort: 8080
          livenessProbe:
            httpGet:
              path: /livez
              port: http
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            periodSeconds: 5
            timeoutSeconds: 5
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop:
                - ALL
          resources:
            limits:
              memory: 256Mi
            requests:
              cpu: 50m
              memory: 64Mi
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: holdfast-operator
              app.kubernetes.io/instance: holdfast
      nodeSelector:
        kubernetes.io/os: linux
      tolerations:
        - key: dedicated
          operator: Exists
      priorityClassName: system-cluster-critical

---
# Source: holdfast/templates/prometheusrule.yaml
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: holdfast-operator
  namespace: holdfast-system
  labels:
    release: prometheus
    app.kubernetes.io/name: holdfast-operator
    app.kubernetes.io/instance: holdfast
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.1.0
spec:
  # The rules of the PrometheusRule, kept out of the template because Helm and Prometheus both use double braces. Member
  # metrics need `spec.monitoring.serviceMonitor` in the cluster; operator metrics need the chart's `serviceMonitor`.
  groups:
    - name: holdfast-nodes
      rules:
        - alert: HoldfastNoLeader
          expr: holdfast_raft_has_leader == 0
          for: 2m
          labels:
            severity: critical
          annotations:
            summary: "{{ $labels.namespace }}/{{ $labels.pod }} has had no leader for two minutes."
            description: "The member serves only stale reads. `kubectl holdfast status` shows which members are missing."
        - alert: HoldfastStateDiffers
          expr: holdfast_state_differs == 1
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.namespace }}/{{ $labels.pod }} has a state that differs from the quorum's."
            description: "The member failed the consistency check and is out of service. Run `holdfast cluster rebuild {{ $labels.pod }}` to replace its state with the leader's."
        - alert: HoldfastDiskFull
          expr: holdfast_disk_is_full == 1
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: "The disk of the leader {{ $labels.namespace }}/{{ $labels.pod }} is full."
            description: "Writes that add data are rejected. Delete keys or increase `spec.storage.size`."
        - alert: HoldfastCertificateExpiring
          expr: holdfast_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: "The {{ $labels.certificate }} certificate of {{ $labels.namespace }}/{{ $labels.pod }} expires within 14 days."
            description: "Clients and members cannot connect after that. Check that the operator runs, and renew the certificate if it is your own."
        - alert: HoldfastCertificateUnusable
          expr: holdfast_tls_reload_failed == 1
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.namespace }}/{{ $labels.pod }} cannot load its new TLS files."
            description: "The member keeps using the previous ones, but would not start again. Its log names the file and the cause."
        - alert: HoldfastAuditLinesDropped
          expr: increase(holdfast_audit_lines_dropped_total[10m]) > 0
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.namespace }}/{{ $labels.pod }} has dropped audit lines."
            description: "The audit log is written faster than it is collected, and is incomplete. Check the log pipeline of the Kubernetes node."
    - name: holdfast-clusters
      rules:
        - alert: HoldfastClusterOpen
          expr: holdfast_cluster_secured == 0
          for: 1h
          labels:
            severity: warning
          annotations:
            summary: "Cluster {{ $labels.namespace }}/{{ $labels.cluster }} is not secured."
            description: "Its `Secured` condition has the cause. Unless `spec.security.mode` is `Enforced`, any client can read and write every key and acquire every lock."
        - alert: HoldfastQuorumLost
          expr: holdfast_cluster_quorum_margin < 0
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: "Cluster {{ $labels.namespace }}/{{ $labels.cluster }} has lost its quorum."
            description: "The cluster grants no locks and accepts no writes. Its `Available` condition names the missing members and the recovery steps."
        - alert: HoldfastNoSpareVoter
          # Single-member clusters are excluded: they never have a spare voter.
          expr: >-
            holdfast_cluster_quorum_margin == 0
            and on (namespace, cluster) sum by (namespace, cluster) (holdfast_cluster_members) > 1
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: "Cluster {{ $labels.namespace }}/{{ $labels.cluster }} will lose its quorum if another voter fails."
            description: "`kubectl holdfast status` shows which member is unhealthy and why."
        - alert: HoldfastNeedsSomebody
          expr: >-
            holdfast_operator_holds{guard=~"InvalidSpec|OwnedByOtherOperator|KeysMissing|ForeignData|AllDataLost|QuorumLost|UpdateStalled|ManualRepair|ClaimTerminating|VolumeExpansion|RestoreFailed|PodBlocked|ApplyFailed|ImageTooOld|CertificateUnavailable|SecurityRequired"}
            > 0
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: "The guard {{ $labels.guard }} blocks at least one cluster and needs user action (occurrences: {{ $value }})."
            description: "`kubectl get holdfastclusters -A -o wide` lists the clusters. `kubectl holdfast why` shows the cause and the remedy."
        - alert: HoldfastStepTakesLong
          expr: holdfast_cluster_step_age_seconds > 1800
          labels:
            severity: warning
          annotations:
            summary: "An operator step for cluster {{ $labels.namespace }}/{{ $labels.cluster }} has been in progress for over 30 minutes."
            description: "`kubectl holdfast why` shows the step and what it is waiting for."
    - name: holdfast-operator
      rules:
        - alert: HoldfastOperatorAway
          expr: absent(holdfast_operator_leading == 1)
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: "No Holdfast operator replica has been active for ten minutes."
            description: "Clusters keep serving requests, but repairs, spec changes and backups wait until the operator is back."

---
# Source: holdfast/templates/servicemonitor.yaml
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: holdfast-operator
  namespace: holdfast-system
  labels:
    release: prometheus
    app.kubernetes.io/name: holdfast-operator
    app.kubernetes.io/instance: holdfast
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.1.0
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: holdfast-operator
      app.kubernetes.io/instance: holdfast
  endpoints:
    - port: http
      path: /metrics
      # Keep the `namespace` label of the metrics, which names the cluster's namespace and not the operator's.
      honorLabels: true
---
# Source: holdfast/templates/tests/lock.yaml
# Acquires a lock, prints its holder and releases it. `helm test --logs` shows the output.
apiVersion: v1
kind: Pod
metadata:
  name: holdfast-operator-test
  namespace: holdfast-system
  labels:
    app.kubernetes.io/name: holdfast-test
    app.kubernetes.io/instance: holdfast
    app.kubernetes.io/part-of: holdfast
  annotations:
    helm.sh/hook: test
    # Keep the pod after success, so that `--logs` can read its log.
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  imagePullSecrets:
    - name: registry
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    seccompProfile:
      type: RuntimeDefault
  containers:
    - name: lock
      image: "registry.example:5000/holdfast@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"
      imagePullPolicy: Always
      command: ["holdfast", "lock", "run", "helm-test", "--wait", "60s", "--", "holdfast", "lock", "get", "helm-test"]
      env:
        - name: HOLDFAST_ENDPOINT
          value: "http://prod.holdfast-system.svc:7700"
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop:
            - ALL

