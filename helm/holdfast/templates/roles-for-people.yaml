{{- if .Values.rbac.aggregatedRoles }}
# Kubernetes aggregates these rules into the built-in `view`, `edit` and `admin` ClusterRoles.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "holdfast.clusterwide" . }}-view
  labels:
    {{- include "holdfast.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-view: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [holdfast.dev]
    resources: [holdfastclusters, holdfastclusters/scale, holdfastconfigs, holdfastbackups, holdfastbackupschedules, holdfastaccesses]
    verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "holdfast.clusterwide" . }}-edit
  labels:
    {{- include "holdfast.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [holdfast.dev]
    resources: [holdfastclusters, holdfastclusters/scale, holdfastconfigs, holdfastbackups, holdfastbackupschedules, holdfastaccesses]
    verbs: [create, patch, update, delete, deletecollection]
{{- end }}
