{{- include "outbox-relay.eachGroup" (list . "outbox-relay.deployment") }}

{{- define "outbox-relay.deployment" }}
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "outbox-relay.metadata" (list . dict) | nindent 2 }}
  {{- with .Values.deploymentAnnotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  replicas: {{ if include "outbox-relay.stopped" . }}0{{ else }}{{ .Values.replicas }}{{ end }}
  {{- if .Values.strategy }}
  strategy: {{ toJson .Values.strategy }}
  {{- else if gt (int .Values.replicas) 1 }}
  strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}
  {{- else }}
  strategy: {type: Recreate}
  {{- end }}
  selector:
    matchLabels: {{- include "outbox-relay.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "outbox-relay.selector" . | nindent 8 }}
        {{- with include "outbox-relay.userLabels" (list . .Values.podLabels) }}{{ nindent 8 . }}{{ end }}
      annotations:
        checksum/config: {{ include "outbox-relay.config" . | sha256sum | quote }}
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec: {{- include "outbox-relay.pod" . | nindent 6 }}
      containers:
        - name: relay
          args: [run]
          {{- include "outbox-relay.container" . | nindent 10 }}
          ports:
            - name: http
              containerPort: {{ .Values.port }}
          # A halted relay is alive: a restart would not help it.
          {{- $scheme := include "outbox-relay.scheme" . | upper }}
          livenessProbe:
            httpGet: {path: /healthz, port: http, scheme: {{ $scheme }}}
            periodSeconds: 10
            timeoutSeconds: 5
          # A source that is down or paused does not fail this probe.
          readinessProbe:
            httpGet: {path: "/readyz?for=pod", port: http, scheme: {{ $scheme }}}
            periodSeconds: 5
            timeoutSeconds: 5
        {{- if not (include "outbox-relay.nativeSidecars" .) }}
        {{- range .Values.extraContainers }}
        - {{ toJson . }}
        {{- end }}
        {{- end }}
{{- end }}
