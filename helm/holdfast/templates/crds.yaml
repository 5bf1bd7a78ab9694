{{- if .Values.crds.enabled }}
{{- /* The CRDs are templates because Helm never upgrades those in `crds/`, and the API server rejects resources with
       a field that the installed CRD lacks. */}}
{{- range $path, $_ := .Files.Glob "files/crds/*.yaml" }}
---
{{- $definition := $.Files.Get $path }}
{{- if $.Values.crds.keep }}
{{- $definition = replace "\nmetadata:\n" "\nmetadata:\n  annotations:\n    helm.sh/resource-policy: keep\n" $definition }}
{{- end }}
{{ $definition | trim }}
{{- end }}
{{- end }}
