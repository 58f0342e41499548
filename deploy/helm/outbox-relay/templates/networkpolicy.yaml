{{- with .Values.networkPolicy }}
{{- if .enabled }}
{{- if and $.Values.podMonitor.enabled (not .from) }}
  {{- fail "the NetworkPolicy would block scrapes; list Prometheus in networkPolicy.from" }}
{{- end }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "outbox-relay.metadata" (list $ dict) | nindent 2 }}
spec:
  # The Job's pod too.
  podSelector:
    matchLabels: {{- include "outbox-relay.labels" $ | nindent 6 }}
  policyTypes: [Ingress{{ if .egress }}, Egress{{ end }}]
  {{- with .from }}
  ingress:
    - from: {{ toJson . }}
      ports: [{port: {{ $.Values.port }}}]
  {{- end }}
  {{- with .egress }}
  egress:
    - ports: [{port: 53, protocol: UDP}, {port: 53, protocol: TCP}]
    {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}
{{- end }}
