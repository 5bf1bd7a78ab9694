{{/* Name of the operator's objects: `holdfast-operator` for a release named `holdfast`. */}}
{{- define "holdfast.operator" -}}
{{- /* In a subchart, the chart's name is its alias, which may have capitals and underscores. */ -}}
{{- $chart := .Values.nameOverride | default .Chart.Name | lower | replace "_" "-" -}}
{{- $release := ternary .Release.Name (printf "%s-%s" .Release.Name $chart) (contains $chart .Release.Name) -}}
{{- .Values.fullnameOverride | default (printf "%s-operator" ($release | trunc 50 | trimSuffix "-")) -}}
{{- end -}}

{{/* Name of cluster-scoped objects. Includes the namespace, because release names are unique only within one. */}}
{{- define "holdfast.clusterwide" -}}
{{ .Release.Namespace }}:{{ include "holdfast.operator" . }}
{{- end -}}

{{/* Selector labels of the operator's pods. They never change for a release. */}}
{{- define "holdfast.selector" -}}
app.kubernetes.io/name: holdfast-operator
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{- define "holdfast.labels" -}}
{{ include "holdfast.labelsWith" (list . dict) }}
{{- end -}}

{{/* Takes the context and a map. Returns the chart's labels, and below them those of the map and `commonLabels`. */}}
{{- define "holdfast.labelsWith" -}}
{{- $own := include "holdfast.ownLabels" (first .) -}}
{{- $more := merge dict (last . | default dict) ((first .).Values.commonLabels | default dict) -}}
{{- range keys (fromYaml $own) }}{{ $_ := unset $more . }}{{ end -}}
{{ $own }}
{{- with $more }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{- define "holdfast.ownLabels" -}}
{{ include "holdfast.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/part-of: holdfast
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end -}}

{{- define "holdfast.image" -}}
{{- if .Values.image.digest -}}
{{ .Values.image.repository }}@{{ .Values.image.digest }}
{{- else -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end -}}
{{- end -}}

{{/* Access mode of the first cluster. If the values name none, it is Open only if its StatefulSet exists and is open. */}}
{{- define "holdfast.firstMode" -}}
{{- $mode := ((.Values.cluster.spec).security).mode -}}
{{- if not $mode -}}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace .Values.cluster.name -}}
{{- $isOpen := and (not (empty $set)) (not (contains "--access=" (toJson $set.spec))) -}}
{{- $mode = ternary "Open" "Enforced" $isOpen -}}
{{- end -}}
{{ $mode }}
{{- end -}}

{{/* Endpoint that `helm test` uses; empty if there is no cluster to test. */}}
{{- define "holdfast.testEndpoint" -}}
{{- if .Values.test.endpoint -}}
{{ .Values.test.endpoint }}
{{- else if .Values.cluster.enabled -}}
http://{{ .Values.cluster.name }}.{{ .Release.Namespace }}.svc:7700
{{- end -}}
{{- end -}}

{{/* Trust ConfigMap and token audience of the cluster that `helm test` uses; empty if that cluster is open. */}}
{{- define "holdfast.testTrust" -}}
{{- $service := "^https://([-a-z0-9]+[.][-a-z0-9]+)[.]svc:7700/?$" -}}
{{- if .Values.test.endpoint -}}
{{- if regexMatch $service .Values.test.endpoint -}}
{{ regexReplaceAll $service .Values.test.endpoint "${1}" }}.holdfast
{{- end -}}
{{- else if and .Values.cluster.enabled (ne (include "holdfast.firstMode" .) "Open") -}}
{{ .Values.cluster.name }}.{{ .Release.Namespace }}.holdfast
{{- end -}}
{{- end -}}

{{/* Pod and container settings required by the `restricted` Pod Security Standard. */}}
{{- define "holdfast.podSecurity" -}}
{{- $context := dict "runAsNonRoot" true "seccompProfile" (dict "type" "RuntimeDefault") -}}
{{- $onOpenShift := .Capabilities.APIVersions.Has "security.openshift.io/v1" -}}
{{- if not (kindIs "bool" .Values.assignedUser | ternary .Values.assignedUser $onOpenShift) -}}
{{- $context = merge $context (dict "runAsUser" 65532 "runAsGroup" 65532) -}}
{{- end -}}
{{- toYaml (mergeOverwrite $context (.Values.operator.podSecurityContext | default dict)) -}}
{{- end -}}

{{- define "holdfast.containerSecurity" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities:
  drop:
    - ALL
{{- end -}}

{{/* The ingress rules of members. Takes `root`, and optionally the `clients` of one cluster. */}}
{{- define "holdfast.nodeIngress" -}}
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
          kubernetes.io/metadata.name: {{ .root.Release.Namespace }}
      podSelector:
        matchLabels:
          app.kubernetes.io/instance: {{ .root.Release.Name }}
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
  {{- with .clients | default .root.Values.networkPolicy.clients }}
  from:
    {{- toYaml . | nindent 4 }}
  {{- end }}
# Probes and metrics.
- ports:
    - port: 7703
{{- end }}

{{/* Those rules as the operator takes them. */}}
{{- define "holdfast.networkRules" -}}
{{- $clusters := dict }}
{{- range .Values.networkPolicy.clusters }}
{{- $rules := include "holdfast.nodeIngress" (dict "root" $ "clients" .clients) | fromYamlArray }}
{{- $_ := set $clusters (printf "%s/%s" .namespace .name) $rules }}
{{- end }}
{{- dict "ingress" (include "holdfast.nodeIngress" (dict "root" .) | fromYamlArray) "clusters" $clusters | toJson }}
{{- end }}
