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
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.5.0
# The operator's pods mount the token explicitly. Other pods that use this account by mistake get no token.
automountServiceAccountToken: false

---
# Source: holdfast/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: holdfast-system:holdfast-operator
  labels:
    app.kubernetes.io/name: holdfast-operator
    app.kubernetes.io/instance: holdfast
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.5.0
rules:
  # `patch` is needed to add and remove finalizers.
  - apiGroups: [holdfast.dev]
    resources: [holdfastclusters, holdfastconfigs]
    verbs: [get, list, watch, patch]
  - apiGroups: [holdfast.dev]
    resources: [holdfastbackupschedules, holdfastaccesses]
    verbs: [get, list, watch]
  # A schedule creates backups and deletes the old ones.
  - apiGroups: [holdfast.dev]
    resources: [holdfastbackups]
    verbs: [get, list, watch, create, delete]
  - apiGroups: [holdfast.dev]
    resources: [holdfastclusters/status, holdfastconfigs/status, holdfastbackups/status, holdfastbackupschedules/status, holdfastaccesses/status]
    verbs: [patch, update]
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [get, list, watch, create, patch, delete]
  # A recovery creates a member's pod with another command.
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list, watch, create, patch, delete]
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
    verbs: [get, list, watch, create, patch]
  # Secrets are updated only for secured clusters: certificates and the admin token. `patch` sets
  # `spec.labels`. The operator watches the metadata of its own Secrets. Those that other resources refer to are read by
  # name and polled, so a change is picked up within a minute.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get, list, watch, create, update, patch]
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
    verbs: [get, list, watch, create, patch, delete]
  # An operator that is to write no policy still deletes those that it has written.
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [get, delete]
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
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.5.0
rules:
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get, list]
  # `patch` is used only to retain a removed member's volume: with `spec.storage.onScaleIn: RetainVolume`, and in a recovery.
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
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.5.0
    rbac.authorization.k8s.io/aggregate-to-view: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [holdfast.dev]
    resources: [holdfastclusters, holdfastclusters/scale, holdfastconfigs, holdfastbackups, holdfastbackupschedules, holdfastaccesses]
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
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.5.0
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [holdfast.dev]
    resources: [holdfastclusters, holdfastclusters/scale, holdfastconfigs, holdfastbackups, holdfastbackupschedules, holdfastaccesses]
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
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.5.0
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
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.5.0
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
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.5.0
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [holdfast-operator]
    verbs: [get, update]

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
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.5.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: holdfast-operator-own
subjects:
  - kind: ServiceAccount
    name: holdfast-operator
    namespace: holdfast-system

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
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.5.0
spec:
  replicas: 1
  revisionHistoryLimit: 3
  selector:
    matchLabels:
      app.kubernetes.io/name: holdfast-operator
      app.kubernetes.io/instance: holdfast
  template:
    metadata:
      labels:
        app.kubernetes.io/name: holdfast-operator
        app.kubernetes.io/instance: holdfast
        app.kubernetes.io/version: "0.5.0"
        app.kubernetes.io/part-of: holdfast
        app.kubernetes.io/managed-by: Helm
        helm.sh/chart: holdfast-0.5.0
    spec:
      serviceAccountName: holdfast-operator
      automountServiceAccountToken: true
      enableServiceLinks: false
      securityContext:
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: operator
          image: "local/holdfast:dev"
          imagePullPolicy: IfNotPresent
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
            # Both IPv6 and IPv4.
            - name: HOLDFAST_OPERATOR_ADDR
              value: "[::]:8080"
            - name: HOLDFAST_OPERATOR_LEASE
              value: holdfast-operator
            # Default image for clusters that do not set `spec.image`.
            - name: HOLDFAST_IMAGE_REPOSITORY
              value: "local/holdfast"
            - name: HOLDFAST_IMAGE_TAG
              value: "dev"
            - name: HOLDFAST_IMAGE_PULL_POLICY
              value: IfNotPresent
            - name: HOLDFAST_LOG_LEVEL
              value: info
            - name: HOLDFAST_LOG_FORMAT
              value: json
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
