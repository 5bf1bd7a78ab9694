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
    {{- include "holdfast.nodeIngress" (dict "root" $ "clients" .clients) | nindent 4 }}
{{- end }}
{{- end }}
