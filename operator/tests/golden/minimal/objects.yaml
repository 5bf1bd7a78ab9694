apiVersion: v1
kind: Secret
metadata:
  labels:
    app.kubernetes.io/instance: minimal
    app.kubernetes.io/managed-by: holdfast-operator
    app.kubernetes.io/name: holdfast-node
    holdfast.dev/cluster: minimal
  name: minimal-keys
  namespace: default
  ownerReferences:
  - apiVersion: holdfast.dev/v1alpha1
    controller: true
    kind: HoldfastCluster
    name: minimal
    uid: 11111111-1111-4111-8111-111111111111
stringData:
  admin-token: AwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwM
  gossip-key: AgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgI=
  peer-key: AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=
type: Opaque
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/instance: minimal
    app.kubernetes.io/managed-by: holdfast-operator
    app.kubernetes.io/name: holdfast-node
    holdfast.dev/cluster: minimal
  name: minimal-nodes
  namespace: default
  ownerReferences:
  - apiVersion: holdfast.dev/v1alpha1
    controller: true
    kind: HoldfastCluster
    name: minimal
    uid: 11111111-1111-4111-8111-111111111111
spec:
  clusterIP: None
  ports:
  - name: api
    port: 7700
    protocol: TCP
    targetPort: api
  - name: peer
    port: 7701
    protocol: TCP
    targetPort: peer
  - name: gossip
    port: 7702
    protocol: UDP
    targetPort: gossip
  - name: gossip-tcp
    port: 7702
    protocol: TCP
    targetPort: gossip-tcp
  - name: ops
    port: 7703
    protocol: TCP
    targetPort: ops
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: holdfast-node
    holdfast.dev/cluster: minimal
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/instance: minimal
    app.kubernetes.io/managed-by: holdfast-operator
    app.kubernetes.io/name: holdfast-node
    holdfast.dev/cluster: minimal
  name: minimal
  namespace: default
  ownerReferences:
  - apiVersion: holdfast.dev/v1alpha1
    controller: true
    kind: HoldfastCluster
    name: minimal
    uid: 11111111-1111-4111-8111-111111111111
spec:
  ports:
  - name: api
    port: 7700
    protocol: TCP
    targetPort: api
  selector:
    app.kubernetes.io/name: holdfast-node
    holdfast.dev/cluster: minimal
  type: ClusterIP
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  annotations:
    holdfast.dev/cluster-id: c-1
    holdfast.dev/cluster-uid: 11111111-1111-4111-8111-111111111111
    holdfast.dev/operator: holdfast-system/holdfast
  labels:
    app.kubernetes.io/instance: minimal
    app.kubernetes.io/managed-by: holdfast-operator
    app.kubernetes.io/name: holdfast-node
    holdfast.dev/cluster: minimal
  name: minimal
  namespace: default
  ownerReferences:
  - apiVersion: holdfast.dev/v1alpha1
    controller: true
    kind: HoldfastCluster
    name: minimal
    uid: 11111111-1111-4111-8111-111111111111
spec:
  podManagementPolicy: Parallel
  replicas: 3
  selector:
    matchLabels:
      app.kubernetes.io/name: holdfast-node
      holdfast.dev/cluster: minimal
  serviceName: minimal-nodes
  template:
    metadata:
      annotations:
        holdfast.dev/spec-hash: 65b1b9719b7a3e6e
      labels:
        app.kubernetes.io/instance: minimal
        app.kubernetes.io/managed-by: holdfast-operator
        app.kubernetes.io/name: holdfast-node
        holdfast.dev/cluster: minimal
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: holdfast-node
                  holdfast.dev/cluster: minimal
              topologyKey: kubernetes.io/hostname
            weight: 100
      automountServiceAccountToken: false
      containers:
      - command:
        - holdfast
        - serve
        env:
        - name: HOLDFAST_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: HOLDFAST_ADVERTISE_HOST
          value: $(HOLDFAST_NAME).minimal-nodes.default.svc
        - name: HOLDFAST_DATA_DIR
          value: /var/lib/holdfast/data
        - name: HOLDFAST_API_ADDR
          value: 0.0.0.0:7700
        - name: HOLDFAST_PEER_ADDR
          value: 0.0.0.0:7701
        - name: HOLDFAST_GOSSIP_ADDR
          value: 0.0.0.0:7702
        - name: HOLDFAST_OPS_ADDR
          value: 0.0.0.0:7703
        - name: HOLDFAST_GOSSIP_SEEDS
          value: minimal-nodes.default.svc:7702
        - name: HOLDFAST_PEER_KEY_FILE
          value: /etc/holdfast/keys/peer-key
        - name: HOLDFAST_GOSSIP_KEY_FILE
          value: /etc/holdfast/keys/gossip-key
        - name: HOLDFAST_ADMIN_TOKEN_FILE
          value: /etc/holdfast/keys/admin-token
        - name: HOLDFAST_RAFT_HEARTBEAT_MS
          value: '100'
        - name: HOLDFAST_RAFT_ELECTION_MS_MIN
          value: '400'
        - name: HOLDFAST_RAFT_ELECTION_MS_MAX
          value: '800'
        - name: HOLDFAST_SNAPSHOT_MB_PER_S
          value: '100'
        - name: HOLDFAST_LOG_LEVEL
          value: info
        - name: HOLDFAST_LOG_FORMAT
          value: json
        - name: HOLDFAST_ACCESS
          value: open
        - name: HOLDFAST_ENDPOINT
          value: http://127.0.0.1:7700
        image: example/holdfast:1.0.0
        imagePullPolicy: IfNotPresent
        livenessProbe:
          failureThreshold: 6
          httpGet:
            path: /livez
            port: ops
          periodSeconds: 10
          timeoutSeconds: 5
        name: holdfast
        ports:
        - containerPort: 7700
          name: api
          protocol: TCP
        - containerPort: 7701
          name: peer
          protocol: TCP
        - containerPort: 7702
          name: gossip
          protocol: UDP
        - containerPort: 7702
          name: gossip-tcp
          protocol: TCP
        - containerPort: 7703
          name: ops
          protocol: TCP
        readinessProbe:
          failureThreshold: 3
          httpGet:
            path: /readyz
            port: ops
          periodSeconds: 2
          timeoutSeconds: 2
        resources:
          limits:
            memory: 1Gi
          requests:
            cpu: 250m
            memory: 512Mi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        terminationMessagePolicy: FallbackToLogsOnError
        volumeMounts:
        - mountPath: /var/lib/holdfast
          name: data
        - mountPath: /etc/holdfast/keys
          name: keys
          readOnly: true
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 60
      tolerations:
      - effect: NoExecute
        key: node.kubernetes.io/not-ready
        operator: Exists
      - effect: NoExecute
        key: node.kubernetes.io/unreachable
        operator: Exists
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app.kubernetes.io/name: holdfast-node
            holdfast.dev/cluster: minimal
        maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
      volumes:
      - name: keys
        secret:
          defaultMode: 288
          secretName: minimal-keys
  updateStrategy:
    type: OnDelete
  volumeClaimTemplates:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata:
      annotations:
        holdfast.dev/cluster-uid: 11111111-1111-4111-8111-111111111111
      labels:
        app.kubernetes.io/instance: minimal
        app.kubernetes.io/managed-by: holdfast-operator
        app.kubernetes.io/name: holdfast-node
        holdfast.dev/cluster: minimal
      name: data
    spec:
      accessModes:
      - ReadWriteOnce
      resources:
        requests:
          storage: 10Gi
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  labels:
    app.kubernetes.io/instance: minimal
    app.kubernetes.io/managed-by: holdfast-operator
    app.kubernetes.io/name: holdfast-node
    holdfast.dev/cluster: minimal
  name: minimal
  namespace: default
  ownerReferences:
  - apiVersion: holdfast.dev/v1alpha1
    controller: true
    kind: HoldfastCluster
    name: minimal
    uid: 11111111-1111-4111-8111-111111111111
spec:
  minAvailable: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: holdfast-node
      holdfast.dev/cluster: minimal
