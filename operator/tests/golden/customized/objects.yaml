apiVersion: v1
kind: Secret
metadata:
  annotations:
    holdfast.dev/labels: app.kubernetes.io/part-of,team
  labels:
    app.kubernetes.io/instance: customized
    app.kubernetes.io/managed-by: holdfast-operator
    app.kubernetes.io/name: holdfast-node
    app.kubernetes.io/part-of: shop
    holdfast.dev/cluster: customized
    team: storage
  name: customized-keys
  namespace: infra
  ownerReferences:
  - apiVersion: holdfast.dev/v1alpha1
    controller: true
    kind: HoldfastCluster
    name: customized
    uid: 44444444-4444-4444-8444-444444444444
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
    app.kubernetes.io/instance: customized
    app.kubernetes.io/managed-by: holdfast-operator
    app.kubernetes.io/name: holdfast-node
    holdfast.dev/cluster: customized
  name: customized-nodes
  namespace: infra
  ownerReferences:
  - apiVersion: holdfast.dev/v1alpha1
    controller: true
    kind: HoldfastCluster
    name: customized
    uid: 44444444-4444-4444-8444-444444444444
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
    holdfast.dev/cluster: customized
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/instance: customized
    app.kubernetes.io/managed-by: holdfast-operator
    app.kubernetes.io/name: holdfast-node
    holdfast.dev/cluster: customized
  name: customized
  namespace: infra
  ownerReferences:
  - apiVersion: holdfast.dev/v1alpha1
    controller: true
    kind: HoldfastCluster
    name: customized
    uid: 44444444-4444-4444-8444-444444444444
spec:
  ipFamilies:
  - IPv6
  - IPv4
  ipFamilyPolicy: PreferDualStack
  ports:
  - name: api
    port: 7700
    protocol: TCP
    targetPort: api
  selector:
    app.kubernetes.io/name: holdfast-node
    holdfast.dev/cluster: customized
  type: ClusterIP
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  annotations:
    holdfast.dev/cluster-uid: 44444444-4444-4444-8444-444444444444
    holdfast.dev/labels: app.kubernetes.io/part-of,team
  labels:
    app.kubernetes.io/instance: customized
    app.kubernetes.io/managed-by: holdfast-operator
    app.kubernetes.io/name: holdfast-node
    app.kubernetes.io/part-of: shop
    holdfast.dev/cluster: customized
    team: storage
  name: data-customized-0
  namespace: infra
spec:
  accessModes:
  - ReadWriteOnce
  resources:
    requests:
      storage: 10Gi
---
apiVersion: batch/v1
kind: Job
metadata:
  annotations:
    holdfast.dev/labels: app.kubernetes.io/part-of,team
  labels:
    app.kubernetes.io/instance: customized
    app.kubernetes.io/managed-by: holdfast-operator
    app.kubernetes.io/name: holdfast-restore
    app.kubernetes.io/part-of: shop
    holdfast.dev/cluster: customized
    team: storage
  name: customized-restore
  namespace: infra
  ownerReferences:
  - apiVersion: holdfast.dev/v1alpha1
    controller: true
    kind: HoldfastCluster
    name: customized
    uid: 44444444-4444-4444-8444-444444444444
spec:
  backoffLimit: 3
  template:
    metadata:
      annotations: {}
      labels:
        app.kubernetes.io/instance: customized
        app.kubernetes.io/managed-by: holdfast-operator
        app.kubernetes.io/name: holdfast-restore
        app.kubernetes.io/part-of: shop
        holdfast.dev/cluster: customized
        team: locks
    spec:
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
            - matchExpressions:
              - key: spot
                operator: DoesNotExist
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: holdfast-node
                  holdfast.dev/cluster: customized
              topologyKey: kubernetes.io/hostname
            weight: 100
          requiredDuringSchedulingIgnoredDuringExecution:
          - labelSelector:
              matchLabels:
                app: database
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
        - customized-0
        env:
        - name: HOLDFAST_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: HOLDFAST_ADVERTISE_HOST
          value: $(HOLDFAST_NAME).customized-nodes.infra.svc
        - name: HOLDFAST_DATA_DIR
          value: /var/lib/holdfast/data
        - name: HOLDFAST_API_ADDR
          value: '[::]:7700'
        - name: HOLDFAST_PEER_ADDR
          value: '[::]:7701'
        - name: HOLDFAST_GOSSIP_ADDR
          value: '[::]:7702'
        - name: HOLDFAST_OPS_ADDR
          value: '[::]:7703'
        - name: HOLDFAST_GOSSIP_SEEDS
          value: customized-nodes.infra.svc:7702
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
        - name: HOLDFAST_AUDIT_FILE
          value: /audit/log
        - name: HOLDFAST_QUIET_PERIOD
          value: auto
        image: example/holdfast:1.0.0
        imagePullPolicy: IfNotPresent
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
          timeoutSeconds: 4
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
        - mountPath: /audit
          name: audit
        - mountPath: /backup
          name: backup
          readOnly: true
      enableServiceLinks: false
      initContainers:
      - image: example/tools
        name: prepare
      nodeSelector:
        disk: nvme
        pool: system
      restartPolicy: Never
      securityContext:
        fsGroupChangePolicy: OnRootMismatch
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
        supplementalGroups:
        - 2000
      serviceAccountName: holdfast
      terminationGracePeriodSeconds: 2
      tolerations:
      - effect: NoExecute
        key: node.kubernetes.io/not-ready
        operator: Exists
      - effect: NoExecute
        key: node.kubernetes.io/unreachable
        operator: Exists
      - key: dedicated
        operator: Exists
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app.kubernetes.io/name: holdfast-node
            holdfast.dev/cluster: customized
        maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: DoNotSchedule
      - maxSkew: 1
        topologyKey: rack
        whenUnsatisfiable: ScheduleAnyway
      volumes:
      - name: keys
        secret:
          defaultMode: 288
          secretName: customized-keys
      - emptyDir: {}
        name: audit
      - configMap:
          name: shipper
        name: settings
      - name: data
        persistentVolumeClaim:
          claimName: data-customized-0
      - name: backup
        persistentVolumeClaim:
          claimName: backups
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  annotations:
    holdfast.dev/cluster-id: c-1
    holdfast.dev/cluster-uid: 44444444-4444-4444-8444-444444444444
    holdfast.dev/labels: app.kubernetes.io/part-of,team
    holdfast.dev/operator: holdfast-system/holdfast
  labels:
    app.kubernetes.io/instance: customized
    app.kubernetes.io/managed-by: holdfast-operator
    app.kubernetes.io/name: holdfast-node
    app.kubernetes.io/part-of: shop
    holdfast.dev/cluster: customized
    team: storage
  name: customized
  namespace: infra
  ownerReferences:
  - apiVersion: holdfast.dev/v1alpha1
    controller: true
    kind: HoldfastCluster
    name: customized
    uid: 44444444-4444-4444-8444-444444444444
spec:
  podManagementPolicy: Parallel
  replicas: 3
  selector:
    matchLabels:
      app.kubernetes.io/name: holdfast-node
      holdfast.dev/cluster: customized
  serviceName: customized-nodes
  template:
    metadata:
      annotations:
        holdfast.dev/spec-hash: f56f2e96c574b076
      labels:
        app.kubernetes.io/instance: customized
        app.kubernetes.io/managed-by: holdfast-operator
        app.kubernetes.io/name: holdfast-node
        app.kubernetes.io/part-of: shop
        holdfast.dev/cluster: customized
        team: locks
    spec:
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
            - matchExpressions:
              - key: spot
                operator: DoesNotExist
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: holdfast-node
                  holdfast.dev/cluster: customized
              topologyKey: kubernetes.io/hostname
            weight: 100
          requiredDuringSchedulingIgnoredDuringExecution:
          - labelSelector:
              matchLabels:
                app: database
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
          value: $(HOLDFAST_NAME).customized-nodes.infra.svc
        - name: HOLDFAST_DATA_DIR
          value: /var/lib/holdfast/data
        - name: HOLDFAST_API_ADDR
          value: '[::]:7700'
        - name: HOLDFAST_PEER_ADDR
          value: '[::]:7701'
        - name: HOLDFAST_GOSSIP_ADDR
          value: '[::]:7702'
        - name: HOLDFAST_OPS_ADDR
          value: '[::]:7703'
        - name: HOLDFAST_GOSSIP_SEEDS
          value: customized-nodes.infra.svc:7702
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
        - name: HOLDFAST_AUDIT_FILE
          value: /audit/log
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
          timeoutSeconds: 4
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
        - mountPath: /audit
          name: audit
      - image: example/shipper
        name: shipper
        resources:
          limits:
            cpu: '1'
        volumeMounts:
        - mountPath: /audit
          name: audit
        - mountPath: /settings
          name: settings
      enableServiceLinks: false
      initContainers:
      - image: example/tools
        name: prepare
      nodeSelector:
        disk: nvme
        pool: system
      securityContext:
        fsGroupChangePolicy: OnRootMismatch
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
        supplementalGroups:
        - 2000
      serviceAccountName: holdfast
      terminationGracePeriodSeconds: 60
      tolerations:
      - effect: NoExecute
        key: node.kubernetes.io/not-ready
        operator: Exists
      - effect: NoExecute
        key: node.kubernetes.io/unreachable
        operator: Exists
      - key: dedicated
        operator: Exists
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app.kubernetes.io/name: holdfast-node
            holdfast.dev/cluster: customized
        maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: DoNotSchedule
      - maxSkew: 1
        topologyKey: rack
        whenUnsatisfiable: ScheduleAnyway
      volumes:
      - name: keys
        secret:
          defaultMode: 288
          secretName: customized-keys
      - emptyDir: {}
        name: audit
      - configMap:
          name: shipper
        name: settings
  updateStrategy:
    type: OnDelete
  volumeClaimTemplates:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata:
      annotations:
        holdfast.dev/cluster-uid: 44444444-4444-4444-8444-444444444444
        holdfast.dev/labels: app.kubernetes.io/part-of,team
      labels:
        app.kubernetes.io/instance: customized
        app.kubernetes.io/managed-by: holdfast-operator
        app.kubernetes.io/name: holdfast-node
        app.kubernetes.io/part-of: shop
        holdfast.dev/cluster: customized
        team: storage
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
    app.kubernetes.io/instance: customized
    app.kubernetes.io/managed-by: holdfast-operator
    app.kubernetes.io/name: holdfast-node
    holdfast.dev/cluster: customized
  name: customized
  namespace: infra
  ownerReferences:
  - apiVersion: holdfast.dev/v1alpha1
    controller: true
    kind: HoldfastCluster
    name: customized
    uid: 44444444-4444-4444-8444-444444444444
spec:
  minAvailable: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: holdfast-node
      holdfast.dev/cluster: customized
