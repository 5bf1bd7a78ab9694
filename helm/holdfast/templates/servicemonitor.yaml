{{- if .Values.serviceMonitor.enabled }}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "holdfast.operator" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "holdfast.labels" . | nindent 4 }}
spec:
  # Headless: every operator replica has its own metrics and is scraped.
  clusterIP: None
  selector:
    {{- include "holdfast.selector" . | nindent 4 }}
  ports:
    - name: http
      port: 8080
      targetPort: http
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "holdfast.operator" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "holdfast.labelsWith" (list . .Values.serviceMonitor.labels) | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "holdfast.selector" . | nindent 6 }}
  endpoints:
    - port: http
      path: /metrics
      # Keep the `namespace` label of the metrics, which names the cluster's namespace and not the operator's.
      honorLabels: true
{{- end }}
