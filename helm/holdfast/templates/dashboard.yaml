{{- /* `helm upgrade --reuse-values` from an earlier chart has no such value. */}}
{{- $dashboard := .Values.grafanaDashboard | default dict }}
{{- if $dashboard.enabled }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "holdfast.operator" . }}-dashboard
  namespace: {{ .Release.Namespace }}
  labels:
    {{- $selected := $dashboard.labels | default (dict "grafana_dashboard" "1") }}
    {{- include "holdfast.labelsWith" (list . $selected) | nindent 4 }}
  {{- with $dashboard.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
data:
  holdfast.json: |
    {{- .Files.Get "files/dashboard.json" | trim | nindent 4 }}
{{- end }}
