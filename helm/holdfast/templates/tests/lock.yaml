{{- if include "holdfast.testEndpoint" . }}
{{- $trust := include "holdfast.testTrust" . }}
# Acquires a lock, prints its holder and releases it. `helm test --logs` shows the output.
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "holdfast.operator" . }}-test
  namespace: {{ .Release.Namespace }}
  labels:
    app.kubernetes.io/name: holdfast-test
    app.kubernetes.io/instance: {{ .Release.Name }}
    app.kubernetes.io/part-of: holdfast
    {{- with omit (.Values.commonLabels | default dict) "app.kubernetes.io/name" "app.kubernetes.io/instance" "app.kubernetes.io/part-of" }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  annotations:
    helm.sh/hook: test
    # Keep the pod after success, so that `--logs` can read its log.
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  {{- with .Values.image.pullSecrets }}
  imagePullSecrets:
    {{- range . }}
    - name: {{ . }}
    {{- end }}
  {{- end }}
  securityContext:
    {{- include "holdfast.podSecurity" . | nindent 4 }}
  containers:
    - name: lock
      image: {{ include "holdfast.image" . | quote }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      command: ["holdfast", "lock", "run", "helm-test", "--wait", "60s", "--", "holdfast", "lock", "get", "helm-test"]
      {{- if $trust }}
      volumeMounts:
        - name: holdfast
          mountPath: /var/run/secrets/holdfast.dev
      {{- else }}
      env:
        - name: HOLDFAST_ENDPOINT
          value: {{ include "holdfast.testEndpoint" . | quote }}
      {{- end }}
      securityContext:
        {{- include "holdfast.containerSecurity" . | nindent 8 }}
  {{- if $trust }}
  volumes:
    - name: holdfast
      projected:
        sources:
          - configMap:
              name: {{ $trust }}
          - serviceAccountToken:
              path: token
              audience: {{ $trust }}
  {{- end }}
{{- end }}
