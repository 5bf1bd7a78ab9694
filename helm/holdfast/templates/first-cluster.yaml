{{- if .Values.cluster.enabled }}
{{- if and .Values.watchNamespaces (not (has .Release.Namespace .Values.watchNamespaces)) }}
{{- fail (printf "cluster.enabled creates a cluster in namespace %s, which is not watched: add it to watchNamespaces" .Release.Namespace) }}
{{- end }}
{{- include "holdfast.validateSpec" .Values.cluster.spec }}
# The operator creates the initial HoldfastCluster from this ConfigMap, because a Helm release cannot install both a
# CRD and a resource of that kind.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "holdfast.operator" . }}-first-cluster
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "holdfast.labels" . | nindent 4 }}
data:
  cluster.yaml: |
    apiVersion: holdfast.dev/v1alpha1
    kind: HoldfastCluster
    metadata:
      name: {{ .Values.cluster.name }}
      namespace: {{ .Release.Namespace }}
    spec:
      {{- toYaml .Values.cluster.spec | nindent 6 }}
{{- end }}
