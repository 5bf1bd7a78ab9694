apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "holdfast.operator" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "holdfast.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.operator.replicas }}
  revisionHistoryLimit: 3
  selector:
    matchLabels:
      {{- include "holdfast.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "holdfast.labelsWith" (list . .Values.operator.podLabels) | nindent 8 }}
      {{- with .Values.operator.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ include "holdfast.operator" . }}
      automountServiceAccountToken: true
      enableServiceLinks: false
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ . }}
        {{- end }}
      {{- end }}
      securityContext:
        {{- include "holdfast.podSecurity" . | nindent 8 }}
      containers:
        - name: operator
          image: {{ include "holdfast.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: ["holdfast-operator", "run"]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            # Identifies this installation. Each cluster is annotated with the installation that owns it.
            - name: HOLDFAST_OPERATOR_ID
              value: {{ printf "%s/%s" .Release.Namespace .Release.Name | quote }}
            # Both IPv6 and IPv4.
            - name: HOLDFAST_OPERATOR_ADDR
              value: "[::]:8080"
            - name: HOLDFAST_OPERATOR_LEASE
              value: {{ include "holdfast.operator" . }}
            {{- with .Values.watchNamespaces }}
            - name: HOLDFAST_OPERATOR_NAMESPACES
              value: {{ join "," . | quote }}
            {{- end }}
            {{- if .Values.cluster.enabled }}
            - name: HOLDFAST_OPERATOR_FIRST_CLUSTER
              value: {{ include "holdfast.operator" . }}-first-cluster
            {{- end }}
            {{- if and .Values.networkPolicy.enabled (not .Values.watchNamespaces) }}
            # A chart cannot write policies into namespaces that it does not know.
            - name: HOLDFAST_OPERATOR_NETWORK_POLICY
              value: {{ include "holdfast.networkRules" . | quote }}
            {{- end }}
            # Default image for clusters that do not set `spec.image`.
            - name: HOLDFAST_IMAGE_REPOSITORY
              value: {{ .Values.image.repository | quote }}
            - name: HOLDFAST_IMAGE_TAG
              value: {{ .Values.image.tag | default .Chart.AppVersion | quote }}
            {{- with .Values.image.digest }}
            - name: HOLDFAST_IMAGE_DIGEST
              value: {{ . | quote }}
            {{- end }}
            - name: HOLDFAST_IMAGE_PULL_POLICY
              value: {{ .Values.image.pullPolicy }}
            - name: HOLDFAST_LOG_LEVEL
              value: {{ .Values.operator.logLevel }}
            - name: HOLDFAST_LOG_FORMAT
              value: {{ .Values.operator.logFormat }}
          ports:
            - name: http
              containerPort: 8080
          livenessProbe:
            httpGet:
              path: /livez
              port: http
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            periodSeconds: 5
            timeoutSeconds: 5
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            {{- include "holdfast.containerSecurity" . | nindent 12 }}
          {{- with .Values.operator.resources }}
          resources:
            {{- toYaml . | nindent 12 }}
          {{- end }}
      {{- with .Values.operator.affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- if .Values.operator.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- toYaml .Values.operator.topologySpreadConstraints | nindent 8 }}
      {{- else if gt (int .Values.operator.replicas) 1 }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "holdfast.selector" . | nindent 14 }}
      {{- end }}
      {{- with .Values.operator.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.operator.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.operator.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
