# Everything that can be switched on, and every field that is empty otherwise.
commonLabels: {team: platform, cost-center: "42", app.kubernetes.io/name: ignored}
image:
  repository: registry.example:5000/holdfast
  tag: ""
  digest: sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef
  pullPolicy: Always
  pullSecrets: [registry]
operator:
  replicas: 2
  logLevel: debug
  logFormat: text
  podLabels: {team: storage}
  podAnnotations: {example.com/why: "because"}
  nodeSelector: {kubernetes.io/os: linux}
  tolerations: [{key: dedicated, operator: Exists}]
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms: [{matchExpressions: [{key: pool, operator: In, values: [system]}]}]
  podSecurityContext: {runAsUser: 1000680000, runAsGroup: 0}
  priorityClassName: system-cluster-critical
cluster:
  enabled: true
  name: prod
  spec:
    replicas: 5
    observers: 2
    storage: {size: 20Gi}
    podTemplate: {spec: {serviceAccountName: holdfast}}
networkPolicy:
  clusters:
    - {namespace: data, name: prod, clients: [{podSelector: {matchLabels: {app: report}}}]}
    - {namespace: holdfast-system, name: apart}
  enabled: true
  clients:
    - podSelector: {matchLabels: {uses-locks: "yes"}}
serviceMonitor:
  enabled: true
  labels: {release: prometheus}
prometheusRule:
  enabled: true
  labels: {release: prometheus}
  runbookUrl: https://docs.example.com/holdfast/runbooks.md
grafanaDashboard:
  enabled: true
