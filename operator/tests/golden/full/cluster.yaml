# Every field with something else than its default.
apiVersion: holdfast.dev/v1alpha1
kind: HoldfastCluster
metadata:
  name: full
  namespace: infra
  uid: 22222222-2222-4222-8222-222222222222
spec:
  security: {mode: Open}
  replicas: 5
  image:
    repository: registry.example:5000/infra/holdfast
    tag: 1.2.3
    pullPolicy: Always
    pullSecrets:
    - name: registry
  storage:
    size: 50Gi
    className: fast
    onClusterDelete: Delete
    onScaleIn: RetainVolume
    adoptExisting: true
  resources:
    requests:
      cpu: 2
      memory: 4Gi
    limits:
      cpu: 4
      memory: 4Gi
  raft:
    heartbeatMilliseconds: 250
    electionTimeoutMinMilliseconds: 1000
    electionTimeoutMaxMilliseconds: 2000
  snapshotMegabytesPerSecond: 40
  log:
    level: debug
    format: Text
  repair:
    mode: Manual
    graceSeconds: 900
    replacementsPerHourMax: 1
  scheduling:
    spreadNodes: Required
    spreadZones: Required
    nodeSelector:
      example.com/disk: nvme
    tolerations:
    - key: example.com/dedicated
      operator: Equal
      value: holdfast
      effect: NoSchedule
    priorityClassName: infra
  service:
    type: LoadBalancer
    annotations:
      example.com/internal: 'true'
  podTemplate:
    labels:
      team: infra
    annotations:
      example.com/scrape: 'false'
  monitoring:
    serviceMonitor: true
    labels:
      release: prometheus
  bootstrap:
    fromBackup:
      claimName: backups
      file: 0123456789abcdef-4711
