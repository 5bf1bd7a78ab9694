{{/* Name of the operator's objects: `holdfast-operator` for a release named `holdfast`. */}}
{{- define "holdfast.operator" -}}
{{- /* In a subchart, the chart's name is its alias, which may have capitals and underscores. */ -}}
{{- $chart := .Chart.Name | lower | replace "_" "-" -}}
{{- $release := ternary .Release.Name (printf "%s-%s" .Release.Name $chart) (contains $chart .Release.Name) -}}
{{- printf "%s-operator" ($release | trunc 50 | trimSuffix "-") -}}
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
{{- else if and .Values.cluster.enabled (.Values.cluster.spec).security -}}
{{ .Values.cluster.name }}.{{ .Release.Namespace }}.holdfast
{{- end -}}
{{- end -}}

{{/* Pod and container settings required by the `restricted` Pod Security Standard. */}}
{{- define "holdfast.podSecurity" -}}
runAsNonRoot: true
runAsUser: 65532
runAsGroup: 65532
seccompProfile:
  type: RuntimeDefault
{{- end -}}

{{- define "holdfast.containerSecurity" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities:
  drop:
    - ALL
{{- end -}}
