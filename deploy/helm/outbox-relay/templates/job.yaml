{{- include "outbox-relay.eachGroup" (list . "outbox-relay.job") }}

{{- define "outbox-relay.job" }}
{{- if include "outbox-relay.stopped" . }}
{{- if and .Values.extraContainers (not (include "outbox-relay.nativeSidecars" .)) }}
  {{- fail "before Kubernetes 1.29 a Job with extraContainers never ends; run the command without them" }}
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "outbox-relay.name" (omit . "group") }}-job
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "outbox-relay.labels" . | nindent 4 }}
    {{- with include "outbox-relay.userLabels" (list . dict) }}{{ nindent 4 . }}{{ end }}
  annotations:
    # As a hook, it is not repeated by a rollback.
    helm.sh/hook: post-install,post-upgrade
spec:
  # A checkpoint command is refused until the relay has stopped.
  backoffLimit: 2
  # Ends before Helm's default timeout, so that it cannot change the checkpoint after Helm has given up.
  activeDeadlineSeconds: 280
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      labels: {{- include "outbox-relay.labels" . | nindent 8 }}
        app.kubernetes.io/component: job
        {{- with include "outbox-relay.userLabels" (list . .Values.podLabels) }}{{ nindent 8 . }}{{ end }}
      annotations: {{ toJson .Values.podAnnotations }}
    spec: {{- include "outbox-relay.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: command
          args: {{ toJson .Values.job.args }}
          {{- include "outbox-relay.container" . | nindent 10 }}
{{- end }}
{{- end }}
