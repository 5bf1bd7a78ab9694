{{- /* Permissions of the operator in each watched namespace. */}}
{{- define "holdfast.rules" -}}
# `patch` is needed to add and remove finalizers.
- apiGroups: [holdfast.dev]
  resources: [holdfastclusters, holdfastconfigs]
  verbs: [get, list, watch, patch]
- apiGroups: [holdfast.dev]
  resources: [holdfastbackupschedules, holdfastaccesses]
  verbs: [get, list, watch]
# A schedule creates backups and deletes the old ones.
- apiGroups: [holdfast.dev]
  resources: [holdfastbackups]
  verbs: [get, list, watch, create, delete]
- apiGroups: [holdfast.dev]
  resources: [holdfastclusters/status, holdfastconfigs/status, holdfastbackups/status, holdfastbackupschedules/status, holdfastaccesses/status]
  verbs: [patch, update]
- apiGroups: [apps]
  resources: [statefulsets]
  verbs: [get, list, watch, create, patch, delete]
# A recovery creates a member's pod with another command.
- apiGroups: [""]
  resources: [pods]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [""]
  resources: [pods/status]
  verbs: [patch]
- apiGroups: [""]
  resources: [pods/eviction]
  verbs: [create]
- apiGroups: [""]
  resources: [persistentvolumeclaims]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [""]
  resources: [services]
  verbs: [get, list, watch, create, patch]
# Secrets are updated only for secured clusters: certificates and the admin token. `patch` sets
# `spec.labels`. The operator watches the metadata of its own Secrets. Those that other resources refer to are read by
# name and polled, so a change is picked up within a minute.
- apiGroups: [""]
  resources: [secrets]
  verbs: [get, list, watch, create, update, patch]
# The operator writes only the ConfigMaps that give pods the CA and the endpoint of a secured cluster.
- apiGroups: [""]
  resources: [configmaps]
  verbs: [get, list, watch, create, update, delete]
# A tenant is identified by the UID of its namespace.
- apiGroups: [""]
  resources: [namespaces]
  verbs: {{ if .Values.watchNamespaces }}[get]{{ else }}[get, list, watch]{{ end }}
- apiGroups: [cert-manager.io]
  resources: [certificates]
  verbs: [get, create, patch, delete]
- apiGroups: [batch]
  resources: [jobs]
  verbs: [get, list, watch, create, delete]
- apiGroups: [policy]
  resources: [poddisruptionbudgets]
  verbs: [get, list, watch, create, patch, delete]
# An operator that is to write no policy still deletes those that it has written.
- apiGroups: [networking.k8s.io]
  resources: [networkpolicies]
  verbs: [get, {{ if and .Values.networkPolicy.enabled (not .Values.watchNamespaces) }}create, patch, {{ end }}delete]
- apiGroups: [monitoring.coreos.com]
  resources: [servicemonitors]
  verbs: [get, create, patch, delete]
# Kubernetes reports only in events why it cannot create a pod, or provision or mount a volume.
- apiGroups: [""]
  resources: [events]
  verbs: [list]
- apiGroups: [events.k8s.io]
  resources: [events]
  verbs: [create, patch]
{{- end -}}
{{- $name := include "holdfast.operator" . -}}
{{- $clusterwide := include "holdfast.clusterwide" . -}}
{{- $labels := include "holdfast.labels" . -}}
{{- $subjects := printf "subjects:\n  - kind: ServiceAccount\n    name: %s\n    namespace: %s" $name .Release.Namespace -}}
{{- if .Values.watchNamespaces }}
{{- range .Values.watchNamespaces }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  namespace: {{ . }}
  labels:
    {{- $labels | nindent 4 }}
rules:
  {{- include "holdfast.rules" $ | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  namespace: {{ . }}
  labels:
    {{- $labels | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}
{{ $subjects }}
{{- end }}
{{- else }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $clusterwide }}
  labels:
    {{- $labels | nindent 4 }}
rules:
  {{- include "holdfast.rules" . | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $clusterwide }}
  labels:
    {{- $labels | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $clusterwide }}
{{ $subjects }}
{{- end }}
---
# Permissions in the operator's own namespace: leader election and the initial cluster.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-own
  namespace: {{ .Release.Namespace }}
  labels:
    {{- $labels | nindent 4 }}
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [{{ $name }}]
    verbs: [get, update]
  {{- if .Values.cluster.enabled }}
  # The operator annotates this ConfigMap after applying the initial cluster.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ $name }}-first-cluster]
    verbs: [get, patch]
  - apiGroups: [holdfast.dev]
    resources: [holdfastclusters]
    verbs: [create]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-own
  namespace: {{ .Release.Namespace }}
  labels:
    {{- $labels | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}-own
{{ $subjects }}
{{- if .Values.rbac.clusterReader }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $clusterwide }}-machines
  labels:
    {{- $labels | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get, list]
  # `patch` is used only to retain a removed member's volume: with `spec.storage.onScaleIn: RetainVolume`, and in a recovery.
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [get, patch]
  - apiGroups: [storage.k8s.io]
    resources: [storageclasses]
    verbs: [get]
  {{- with .Values.watchNamespaces }}
  # A deleted namespace takes its Role with it. This rule lets the operator see that such a tenant is gone.
  - apiGroups: [""]
    resources: [namespaces]
    resourceNames: {{ toJson . }}
    verbs: [get]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $clusterwide }}-machines
  labels:
    {{- $labels | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $clusterwide }}-machines
{{ $subjects }}
{{- end }}
