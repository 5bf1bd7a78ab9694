# Overrides and labels, on a platform that assigns user IDs and has IPv6.
apiVersion: holdfast.dev/v1alpha1
kind: HoldfastCluster
metadata:
  name: customized
  namespace: infra
  uid: 44444444-4444-4444-8444-444444444444
spec:
  security: {mode: Open}
  observers: 2
  labels: {team: storage, app.kubernetes.io/part-of: shop}
  scheduling:
    nodeSelector: {disk: nvme}
  service: {ipFamilyPolicy: PreferDualStack, ipFamilies: [IPv6, IPv4]}
  bootstrap:
    fromBackup: {claimName: backups, file: 0123456789abcdef-4711}
  podTemplate:
    labels: {team: locks}
    spec:
      serviceAccountName: holdfast
      securityContext: {supplementalGroups: [2000], runAsNonRoot: null}
      nodeSelector: {pool: system}
      tolerations: [{key: dedicated, operator: Exists}]
      topologySpreadConstraints:
      - {topologyKey: topology.kubernetes.io/zone, whenUnsatisfiable: DoNotSchedule}
      - {topologyKey: rack, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway}
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms: [{matchExpressions: [{key: spot, operator: DoesNotExist}]}]
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: database}}}
      initContainers: [{name: prepare, image: example/tools}]
      containers:
      - name: shipper
        image: example/shipper
        resources: {limits: {cpu: 1}}
        volumeMounts: [{name: audit, mountPath: /audit}, {name: settings, mountPath: /settings}]
      - name: holdfast
        env: [{name: HOLDFAST_AUDIT_FILE, value: /audit/log}]
        readinessProbe: {timeoutSeconds: 4}
        volumeMounts: [{name: audit, mountPath: /audit}]
      volumes: [{name: audit, emptyDir: {}}, {name: settings, configMap: {name: shipper}}]
status:
  platform: {assignsUser: true, ipv6: true}
