{{/*
Fails on a cluster spec that the API server or the operator would reject. values.schema.json checks the structure; these
are the rules that JSON Schema cannot express.
*/}}
{{- define "holdfast.validateSpec" -}}
{{- $errors := list -}}

{{- if regexMatch "@|:[^/]*$" ((.image).repository | default "") -}}
{{- $errors = append $errors "image.repository must not include a tag or digest; use the tag and digest fields" -}}
{{- end -}}

{{- $heartbeat := int ((.raft).heartbeatMilliseconds | default 100) -}}
{{- $min := int ((.raft).electionTimeoutMinMilliseconds | default 400) -}}
{{- if lt $min (mul 3 $heartbeat) -}}
{{- $errors = append $errors "raft.electionTimeoutMinMilliseconds must be at least 3 * heartbeatMilliseconds" -}}
{{- end -}}
{{- if lt (int ((.raft).electionTimeoutMaxMilliseconds | default 800)) (add $min $heartbeat) -}}
{{- $errors = append $errors "raft.electionTimeoutMaxMilliseconds must exceed the minimum by at least heartbeatMilliseconds" -}}
{{- end -}}

{{- if lt (float64 (include "holdfast.quantity" ((.storage).size | default "1Gi"))) 1073741824.0 -}}
{{- $errors = append $errors "storage.size must be a quantity of at least 1Gi" -}}
{{- end -}}

{{- if and .standby .bootstrap -}}
{{- $errors = append $errors "standby: at most one of standby and bootstrap may be set" -}}
{{- end -}}
{{- range $field, $from := dict "bootstrap" (.bootstrap).fromBackup "recovery" (.recovery).fromBackup -}}
{{- if and (kindIs "map" $from) (or (eq (not $from.s3) (not $from.claimName)) (ne (not $from.claimName) (not $from.file))) -}}
{{- $errors = append $errors (printf "%s.fromBackup: set either claimName and file, or s3" $field) -}}
{{- end -}}
{{- if and (($from).s3).url (not (regexMatch "^s3://[^/]+/.*[^/]$" $from.s3.url)) -}}
{{- $errors = append $errors (printf "%s.fromBackup: s3.url must name one backup; `holdfast backup list` shows them" $field) -}}
{{- end -}}
{{- end -}}

{{- $tls := (.security).tls | default dict -}}
{{- if and $tls.secretName $tls.issuerRef -}}
{{- $errors = append $errors "security.tls: at most one of secretName and issuerRef may be set" -}}
{{- end -}}
{{- if and $tls.secretName $tls.extraNames -}}
{{- $errors = append $errors "security.tls: extraNames cannot be added to the certificate in secretName" -}}
{{- end -}}
{{- $clientCA := (.security).clientCA -}}
{{- if and (kindIs "map" $clientCA) (eq (not ($clientCA).configMapName) (not ($clientCA).secretName)) -}}
{{- $errors = append $errors "security.clientCA: exactly one of configMapName and secretName must be set" -}}
{{- end -}}
{{- if and (kindIs "map" .encryption) (eq (not (.encryption).secretRef) (not (.encryption).keyFile)) -}}
{{- $errors = append $errors "encryption: exactly one of secretRef and keyFile must be set" -}}
{{- end -}}

{{- $requests := (.resources).requests | default dict -}}
{{- range $part, $amounts := .resources -}}
{{- range $name, $amount := $amounts -}}
{{- $field := printf "resources.%s.%s" $part $name -}}
{{- $number := include "holdfast.quantity" $amount -}}
{{- if not (regexMatch "^(cpu|memory|ephemeral-storage)$|^hugepages-|/" $name) -}}
{{- $errors = append $errors (printf "%s is not a known resource" $field) -}}
{{- else if kindIs "invalid" $amount -}}
{{- /* A null value removes the entry. */ -}}
{{- else if not $number -}}
{{- $errors = append $errors (printf "%s must be a non-negative quantity, such as 250m or 512Mi" $field) -}}
{{- else if and (eq $part "limits") (lt (float64 $number) (float64 (include "holdfast.quantity" (get $requests $name)))) -}}
{{- $errors = append $errors (printf "%s must not be below the request" $field) -}}
{{- else if and (eq $field "resources.limits.memory") (lt (float64 $number) 268435456.0) -}}
{{- $errors = append $errors (printf "%s must be at least 256Mi" $field) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- $name := "[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?" -}}
{{- $maps := dict "podTemplate.labels" (.podTemplate).labels "podTemplate.annotations" (.podTemplate).annotations
  "scheduling.nodeSelector" (.scheduling).nodeSelector "service.annotations" (.service).annotations
  "labels" .labels "monitoring.labels" (.monitoring).labels -}}
{{- range $field, $map := $maps -}}
{{- range $key, $value := $map -}}
{{- if not (regexMatch (printf "^([a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?/)?%s$" $name) $key) -}}
{{- $errors = append $errors (printf "%s: %q is not a valid key" $field $key) -}}
{{- else if not (or (hasSuffix "annotations" $field) (regexMatch (printf "^(%s)?$" $name) ($value | default ""))) -}}
{{- $errors = append $errors (printf "%s: %q is not a valid label value" $field $value) -}}
{{- else if and (eq $field "podTemplate.labels") (regexMatch "^(holdfast[.]dev|app[.]kubernetes[.]io)/" $key) -}}
{{- $errors = append $errors "podTemplate: label prefixes holdfast.dev/ and app.kubernetes.io/ are reserved for the operator" -}}
{{- else if and (hasSuffix "labels" $field) (regexMatch "^holdfast[.]dev/|^app[.]kubernetes[.]io/(name|instance|managed-by)$" $key) -}}
{{- $errors = append $errors (printf "%s: the label %s is reserved for the operator" $field $key) -}}
{{- else if and (eq $field "podTemplate.annotations") (hasPrefix "holdfast.dev/" $key) -}}
{{- $errors = append $errors "podTemplate: annotation prefix holdfast.dev/ is reserved for the operator" -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- with $errors -}}
{{- fail (printf "invalid values:\n- cluster.spec.%s" (join "\n- cluster.spec." .)) -}}
{{- end -}}
{{- end -}}

{{/* A non-negative Kubernetes quantity as a plain number; empty if it is not one. */}}
{{- define "holdfast.quantity" -}}
{{- $text := toString . -}}
{{- $number := regexFind "^[+]?([0-9]+[.]?[0-9]*|[.][0-9]+)([eE][-+]?[0-9]+)?" $text -}}
{{- $units := dict "" 1 "n" 1e-9 "u" 1e-6 "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "E" 1e18
  "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 "Pi" 0x1p50 "Ei" 0x1p60 -}}
{{- $unit := get $units (trimPrefix $number $text) -}}
{{- if and $number $unit -}}
{{- mulf $number $unit -}}
{{- end -}}
{{- end -}}
