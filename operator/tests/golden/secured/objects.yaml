apiVersion: v1
kind: Secret
metadata:
  labels:
    app.kubernetes.io/instance: prod
    app.kubernetes.io/managed-by: holdfast-operator
    app.kubernetes.io/name: holdfast-node
    holdfast.dev/cluster: prod
  name: prod-keys
  namespace: data
  ownerReferences:
  - apiVersion: holdfast.dev/v1alpha1
    controller: true
    kind: HoldfastCluster
    name: prod
    uid: 33333333-3333-4333-8333-333333333333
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
    app.kubernetes.io/instance: prod
    app.kubernetes.io/managed-by: holdfast-operator
    app.kubernetes.io/name: holdfast-node
    holdfast.dev/cluster: prod
  name: prod-nodes
  namespace: data
  ownerReferences:
  - apiVersion: holdfast.dev/v1alpha1
    controller: true
    kind: HoldfastCluster
    name: prod
    uid: 33333333-3333-4333-8333-333333333333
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
    holdfast.dev/cluster: prod
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/instance: prod
    app.kubernetes.io/managed-by: holdfast-operator
    app.kubernetes.io/name: holdfast-node
    holdfast.dev/cluster: prod
  name: prod
  namespace: data
  ownerReferences:
  - apiVersion: holdfast.dev/v1alpha1
    controller: true
    kind: HoldfastCluster
    name: prod
    uid: 33333333-3333-4333-8333-333333333333
spec:
  ports:
  - name: api
    port: 7700
    protocol: TCP
    targetPort: api
  selector:
    app.kubernetes.io/name: holdfast-node
    holdfast.dev/cluster: prod
  type: ClusterIP
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  annotations:
    holdfast.dev/cluster-id: c-1
    holdfast.dev/cluster-uid: 33333333-3333-4333-8333-333333333333
    holdfast.dev/operator: holdfast-system/holdfast
  labels:
    app.kubernetes.io/instance: prod
    app.kubernetes.io/managed-by: holdfast-operator
    app.kubernetes.io/name: holdfast-node
    holdfast.dev/cluster: prod
  name: prod
  namespace: data
  ownerReferences:
  - apiVersion: holdfast.dev/v1alpha1
    controller: true
    kind: HoldfastCluster
    name: prod
    uid: 33333333-3333-4333-8333-333333333333
spec:
  podManagementPolicy: Parallel
  replicas: 3
  selector:
    matchLabels:
      app.kubernetes.io/name: holdfast-node
      holdfast.dev/cluster: prod
  serviceName: prod-nodes
  template:
    metadata:
      annotations:
        holdfast.dev/spec-hash: 0fa85ff4446ca75a
      labels:
        app.kubernetes.io/instance: prod
        app.kubernetes.io/managed-by: holdfast-operator
        app.kubernetes.io/name: holdfast-node
        holdfast.dev/cluster: prod
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: holdfast-node
                  holdfast.dev/cluster: prod
              topologyKey: kubernetes.io/hostname
            weight: 100
      automountServiceAccountToken: false
      containers:
      - command:
        - holdfast
        - serve
        - --access=enforced
        env:
        - name: HOLDFAST_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: HOLDFAST_ADVERTISE_HOST
          value: $(HOLDFAST_NAME).prod-nodes.data.svc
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
          value: prod-nodes.data.svc:7702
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
        - name: HOLDFAST_TLS_CERT_FILE
          value: /etc/holdfast/tls/tls.crt
        - name: HOLDFAST_TLS_KEY_FILE
          value: /etc/holdfast/tls/tls.key
        - name: HOLDFAST_TLS_CA_FILE
          value: /etc/holdfast/tls/ca.crt
        - name: HOLDFAST_TLS_NAME
          value: prod.data.svc
        - name: HOLDFAST_KUBERNETES_AUDIENCE
          value: prod.data.holdfast
        - name: HOLDFAST_KUBERNETES_TOKEN_FILE
          value: /etc/holdfast/kubernetes/token
        - name: HOLDFAST_KUBERNETES_CA_FILE
          value: /etc/holdfast/kubernetes/ca.crt
        - name: HOLDFAST_OUTAGE_GRACE_HOURS
          value: '12'
        - name: HOLDFAST_CA_FILE
          value: /etc/holdfast/tls/ca.crt
        - name: HOLDFAST_TLS_SERVER_NAME
          value: prod.data.svc
        - name: HOLDFAST_TOKEN_FILE
          value: /etc/holdfast/keys/admin-token
        - name: HOLDFAST_CLIENT_CA_FILE
          value: /etc/holdfast/client-ca/ca.crt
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
        - mountPath: /etc/holdfast/tls
          name: tls
          readOnly: true
        - mountPath: /etc/holdfast/kubernetes
          name: kubernetes
          readOnly: true
        - mountPath: /etc/holdfast/client-ca
          name: client-ca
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
            holdfast.dev/cluster: prod
        maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
      volumes:
      - name: keys
        secret:
          defaultMode: 288
          secretName: prod-keys
      - name: tls
        secret:
          defaultMode: 288
          secretName: prod-tls
      - name: kubernetes
        projected:
          defaultMode: 288
          sources:
          - serviceAccountToken:
              expirationSeconds: 3607
              path: token
          - configMap:
              items:
              - key: ca.crt
                path: ca.crt
              name: kube-root-ca.crt
      - configMap:
          items:
          - key: bundle.pem
            path: ca.crt
          name: spiffe
        name: client-ca
  updateStrategy:
    type: OnDelete
  volumeClaimTemplates:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata:
      annotations:
        holdfast.dev/cluster-uid: 33333333-3333-4333-8333-333333333333
      labels:
        app.kubernetes.io/instance: prod
        app.kubernetes.io/managed-by: holdfast-operator
        app.kubernetes.io/name: holdfast-node
        holdfast.dev/cluster: prod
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
    app.kubernetes.io/instance: prod
    app.kubernetes.io/managed-by: holdfast-operator
    app.kubernetes.io/name: holdfast-node
    holdfast.dev/cluster: prod
  name: prod
  namespace: data
  ownerReferences:
  - apiVersion: holdfast.dev/v1alpha1
    controller: true
    kind: HoldfastCluster
    name: prod
    uid: 33333333-3333-4333-8333-333333333333
spec:
  minAvailable: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: holdfast-node
      holdfast.dev/cluster: prod
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  labels:
    app.kubernetes.io/instance: prod
    app.kubernetes.io/managed-by: holdfast-operator
    app.kubernetes.io/name: holdfast-node
    holdfast.dev/cluster: prod
  name: prod-issued
  namespace: data
  ownerReferences:
  - apiVersion: holdfast.dev/v1alpha1
    controller: true
    kind: HoldfastCluster
    name: prod
    uid: 33333333-3333-4333-8333-333333333333
spec:
  commonName: prod
  dnsNames:
  - prod.data.svc
  - prod.data.svc.cluster.local
  - prod.data
  - prod
  - '*.prod-nodes.data.svc.cluster.local'
  - '*.prod-nodes.data.svc'
  - locks.example.com
  duration: 4320h
  ipAddresses:
  - 192.0.2.7
  issuerRef:
    kind: ClusterIssuer
    name: company
  privateKey:
    algorithm: ECDSA
    rotationPolicy: Always
    size: 256
  secretName: prod-issued
  usages:
  - digital signature
  - server auth
  - client auth
