apiVersion: v1
kind: Secret
metadata:
  labels:
    app.kubernetes.io/instance: full
    app.kubernetes.io/managed-by: holdfast-operator
    app.kubernetes.io/name: holdfast-node
    holdfast.dev/cluster: full
  name: full-keys
  namespace: infra
  ownerReferences:
  - apiVersion: holdfast.dev/v1alpha1
    controller: true
    kind: HoldfastCluster
    name: full
    uid: 22222222-2222-4222-8222-222222222222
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
    app.kubernetes.io/instance: full
    app.kubernetes.io/managed-by: holdfast-operator
    app.kubernetes.io/name: holdfast-node
    holdfast.dev/cluster: full
  name: full-nodes
  namespace: infra
  ownerReferences:
  - apiVersion: holdfast.dev/v1alpha1
    controller: true
    kind: HoldfastCluster
    name: full
    uid: 22222222-2222-4222-8222-222222222222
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
    holdfast.dev/cluster: full
---
apiVersion: v1
kind: Service
metadata:
  annotations:
    example.com/internal: 'true'
  labels:
    app.kubernetes.io/instance: full
    app.kubernetes.io/managed-by: holdfast-operator
    app.kubernetes.io/name: holdfast-node
    holdfast.dev/cluster: full
  name: full
  namespace: infra
  ownerReferences:
  - apiVersion: holdfast.dev/v1alpha1
    controller: true
    kind: HoldfastCluster
    name: full
    uid: 22222222-2222-4222-8222-222222222222
spec:
  ports:
  - name: api
    port: 7700
    protocol: TCP
    targetPort: api
  selector:
    app.kubernetes.io/name: holdfast-node
    holdfast.dev/cluster: full
  type: LoadBalancer
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  annotations:
    holdfast.dev/cluster-uid: 22222222-2222-4222-8222-222222222222
  labels:
    app.kubernetes.io/instance: full
    app.kubernetes.io/managed-by: holdfast-operator
    app.kubernetes.io/name: holdfast-node
    holdfast.dev/cluster: full
  name: data-full-0
  namespace: infra
spec:
  accessModes:
  - ReadWriteOnce
  resources:
    requests:
      storage: 50Gi
  storageClassName: fast
---
apiVersion: batch/v1
kind: Job
metadata:
  labels:
    app.kubernetes.io/instance: full
    app.kubernetes.io/managed-by: holdfast-operator
    app.kubernetes.io/name: holdfast-restore
    holdfast.dev/cluster: full
  name: full-restore
  namespace: infra
  ownerReferences:
  - apiVersion: holdfast.dev/v1alpha1
    controller: true
    kind: HoldfastCluster
    name: full
    uid: 22222222-2222-4222-8222-222222222222
spec:
  backoffLimit: 3
  template:
    metadata:
      annotations:
        example.com/scrape: 'false'
      labels:
        app.kubernetes.io/instance: full
        app.kubernetes.io/managed-by: holdfast-operator
        app.kubernetes.io/name: holdfast-restore
        holdfast.dev/cluster: full
        team: infra
    spec:
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - labelSelector:
              matchLabels:
                app.kubernetes.io/name: holdfast-node
                holdfast.dev/cluster: full
            topologyKey: kubernetes.io/hostname
      automountServiceAccountToken: false
      containers:
      - command:
        - holdfast
        - restore
        - /backup/0123456789abcdef-4711
        - --data-dir
        - /var/lib/holdfast/data
        - --name
        - full-0
        env:
        - name: HOLDFAST_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: HOLDFAST_ADVERTISE_HOST
          value: $(HOLDFAST_NAME).full-nodes.infra.svc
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
          value: full-nodes.infra.svc:7702
        - name: HOLDFAST_PEER_KEY_FILE
          value: /etc/holdfast/keys/peer-key
        - name: HOLDFAST_GOSSIP_KEY_FILE
          value: /etc/holdfast/keys/gossip-key
        - name: HOLDFAST_ADMIN_TOKEN_FILE
          value: /etc/holdfast/keys/admin-token
        - name: HOLDFAST_RAFT_HEARTBEAT_MS
          value: '250'
        - name: HOLDFAST_RAFT_ELECTION_MS_MIN
          value: '1000'
        - name: HOLDFAST_RAFT_ELECTION_MS_MAX
          value: '2000'
        - name: HOLDFAST_SNAPSHOT_MB_PER_S
          value: '40'
        - name: HOLDFAST_LOG_LEVEL
          value: debug
        - name: HOLDFAST_LOG_FORMAT
          value: text
        - name: HOLDFAST_ACCESS
          value: open
        - name: HOLDFAST_ENDPOINT
          value: http://127.0.0.1:7700
        - name: HOLDFAST_QUIET_PERIOD
          value: auto
        image: registry.example:5000/infra/holdfast:1.2.3
        imagePullPolicy: Always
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
            cpu: '4'
            memory: 4Gi
          requests:
            cpu: '2'
            memory: 4Gi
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
        - mountPath: /backup
          name: backup
          readOnly: true
      enableServiceLinks: false
      imagePullSecrets:
      - name: registry
      nodeSelector:
        example.com/disk: nvme
      priorityClassName: infra
      restartPolicy: Never
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 2
      tolerations:
      - effect: NoExecute
        key: node.kubernetes.io/not-ready
        operator: Exists
      - effect: NoExecute
        key: node.kubernetes.io/unreachable
        operator: Exists
      - effect: NoSchedule
        key: example.com/dedicated
        operator: Equal
        value: holdfast
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app.kubernetes.io/name: holdfast-node
            holdfast.dev/cluster: full
        maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: DoNotSchedule
      volumes:
      - name: keys
        secret:
          defaultMode: 288
          secretName: full-keys
      - name: data
        persistentVolumeClaim:
          claimName: data-full-0
      - name: backup
        persistentVolumeClaim:
          claimName: backups
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  annotations:
    holdfast.dev/cluster-id: c-1
    holdfast.dev/cluster-uid: 22222222-2222-4222-8222-222222222222
    holdfast.dev/operator: holdfast-system/holdfast
  labels:
    app.kubernetes.io/instance: full
    app.kubernetes.io/managed-by: holdfast-operator
    app.kubernetes.io/name: holdfast-node
    holdfast.dev/cluster: full
  name: full
  namespace: infra
  ownerReferences:
  - apiVersion: holdfast.dev/v1alpha1
    controller: true
    kind: HoldfastCluster
    name: full
    uid: 22222222-2222-4222-8222-222222222222
spec:
  podManagementPolicy: Parallel
  replicas: 5
  selector:
    matchLabels:
      app.kubernetes.io/name: holdfast-node
      holdfast.dev/cluster: full
  serviceName: full-nodes
  template:
    metadata:
      annotations:
        example.com/scrape: 'false'
        holdfast.dev/spec-hash: 83d471de17d9aac3
      labels:
        app.kubernetes.io/instance: full
        app.kubernetes.io/managed-by: holdfast-operator
        app.kubernetes.io/name: holdfast-node
        holdfast.dev/cluster: full
        team: infra
    spec:
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - labelSelector:
              matchLabels:
                app.kubernetes.io/name: holdfast-node
                holdfast.dev/cluster: full
            topologyKey: kubernetes.io/hostname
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
          value: $(HOLDFAST_NAME).full-nodes.infra.svc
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
          value: full-nodes.infra.svc:7702
        - name: HOLDFAST_PEER_KEY_FILE
          value: /etc/holdfast/keys/peer-key
        - name: HOLDFAST_GOSSIP_KEY_FILE
          value: /etc/holdfast/keys/gossip-key
        - name: HOLDFAST_ADMIN_TOKEN_FILE
          value: /etc/holdfast/keys/admin-token
        - name: HOLDFAST_RAFT_HEARTBEAT_MS
          value: '250'
        - name: HOLDFAST_RAFT_ELECTION_MS_MIN
          value: '1000'
        - name: HOLDFAST_RAFT_ELECTION_MS_MAX
          value: '2000'
        - name: HOLDFAST_SNAPSHOT_MB_PER_S
          value: '40'
        - name: HOLDFAST_LOG_LEVEL
          value: debug
        - name: HOLDFAST_LOG_FORMAT
          value: text
        - name: HOLDFAST_ACCESS
          value: open
        - name: HOLDFAST_ENDPOINT
          value: http://127.0.0.1:7700
        image: registry.example:5000/infra/holdfast:1.2.3
        imagePullPolicy: Always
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
            cpu: '4'
            memory: 4Gi
          requests:
            cpu: '2'
            memory: 4Gi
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
      imagePullSecrets:
      - name: registry
      nodeSelector:
        example.com/disk: nvme
      priorityClassName: infra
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
      - effect: NoSchedule
        key: example.com/dedicated
        operator: Equal
        value: holdfast
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app.kubernetes.io/name: holdfast-node
            holdfast.dev/cluster: full
        maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: DoNotSchedule
      volumes:
      - name: keys
        secret:
          defaultMode: 288
          secretName: full-keys
  updateStrategy:
    type: OnDelete
  volumeClaimTemplates:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata:
      annotations:
        holdfast.dev/cluster-uid: 22222222-2222-4222-8222-222222222222
      labels:
        app.kubernetes.io/instance: full
        app.kubernetes.io/managed-by: holdfast-operator
        app.kubernetes.io/name: holdfast-node
        holdfast.dev/cluster: full
      name: data
    spec:
      accessModes:
      - ReadWriteOnce
      resources:
        requests:
          storage: 50Gi
      storageClassName: fast
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  labels:
    app.kubernetes.io/instance: full
    app.kubernetes.io/managed-by: holdfast-operator
    app.kubernetes.io/name: holdfast-node
    holdfast.dev/cluster: full
  name: full
  namespace: infra
  ownerReferences:
  - apiVersion: holdfast.dev/v1alpha1
    controller: true
    kind: HoldfastCluster
    name: full
    uid: 22222222-2222-4222-8222-222222222222
spec:
  minAvailable: 4
  selector:
    matchLabels:
      app.kubernetes.io/name: holdfast-node
      holdfast.dev/cluster: full
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  labels:
    app.kubernetes.io/instance: full
    app.kubernetes.io/managed-by: holdfast-operator
    app.kubernetes.io/name: holdfast-node
    holdfast.dev/cluster: full
    release: prometheus
  name: full
  namespace: infra
  ownerReferences:
  - apiVersion: holdfast.dev/v1alpha1
    controller: true
    kind: HoldfastCluster
    name: full
    uid: 22222222-2222-4222-8222-222222222222
spec:
  endpoints:
  - path: /metrics
    port: ops
  selector:
    matchLabels:
      app.kubernetes.io/name: holdfast-node
      holdfast.dev/cluster: full
