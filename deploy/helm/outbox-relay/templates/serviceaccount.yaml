{{- /* Values that "helm upgrade --reuse-values" takes from an older chart have no serviceAccount. */}}
{{- if (.Values.serviceAccount).create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "outbox-relay.serviceAccountName" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "outbox-relay.labels" . | nindent 4 }}
    {{- with include "outbox-relay.userLabels" (list . dict) }}{{ nindent 4 . }}{{ end }}
  {{- with .Values.serviceAccount.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
{{- end }}
