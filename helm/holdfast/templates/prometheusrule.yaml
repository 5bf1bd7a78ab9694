{{- if .Values.prometheusRule.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "holdfast.operator" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "holdfast.labelsWith" (list . .Values.prometheusRule.labels) | nindent 4 }}
spec:
  {{- $rules := .Files.Get "files/alerts.yaml" }}
  {{- with $url := .Values.prometheusRule.runbookUrl }}
  {{- $parsed := fromYaml $rules }}
  {{- range $group := $parsed.groups }}
  {{- range $group.rules }}
  {{- $_ := set .annotations "runbook_url" (printf "%s#%s" $url (lower .alert)) }}
  {{- end }}
  {{- end }}
  {{- $rules = toYaml $parsed }}
  {{- end }}
  {{- $rules | trim | nindent 2 }}
{{- end }}
