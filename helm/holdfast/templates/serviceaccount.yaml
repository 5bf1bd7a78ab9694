apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "holdfast.operator" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "holdfast.labels" . | nindent 4 }}
# The operator's pods mount the token explicitly. Other pods that use this account by mistake get no token.
automountServiceAccountToken: false
