{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "holdfast.operator" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "holdfast.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "holdfast.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # Probes and metrics.
    - ports:
        - port: 8080
{{- $targets := list }}
{{- range .Values.watchNamespaces | default (list .Release.Namespace) }}
{{- $targets = append $targets (dict "namespace" .) }}
{{- end }}
{{- $clusters := .Values.networkPolicy.clusters | default list }}
{{- range $target := concat $targets $clusters }}
{{- $apart := list }}
{{- range $clusters }}
{{- if eq .namespace $target.namespace }}{{ $apart = append $apart .name }}{{ end }}
{{- end }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "holdfast.operator" $ }}-nodes{{ with .name }}-{{ . }}{{ end }}
  namespace: {{ quote .namespace }}
  labels:
    {{- include "holdfast.labels" $ | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: holdfast-node
      {{- if .name }}
      holdfast.dev/cluster: {{ quote .name }}
      {{- else if $apart }}
    # Policies add up, so this one leaves out the clusters that have their own.
    matchExpressions:
      - {key: holdfast.dev/cluster, operator: NotIn, values: {{ toJson $apart }}}
      {{- end }}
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
              kubernetes.io/metadata.name: {{ $.Release.Namespace }}
          podSelector:
            matchLabels:
              app.kubernetes.io/instance: {{ $.Release.Name }}
            matchExpressions:
              - key: app.kubernetes.io/name
                operator: In
                values: [holdfast-operator, holdfast-test]
      ports:
        - port: 7700
    # Clients.
    - ports:
        - port: 7700
        - port: 2379
        - port: 2181
      {{- with .clients | default $.Values.networkPolicy.clients }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    # Probes and metrics.
    - ports:
        - port: 7703
{{- end }}
{{- end }}
