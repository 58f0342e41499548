{{- if .Values.podMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata: {{- include "outbox-relay.metadata" (list . .Values.podMonitor.labels) | nindent 2 }}
spec:
  selector:
    matchLabels: {{- include "outbox-relay.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: http
      interval: {{ .Values.podMonitor.interval | quote }}
      {{- if eq (include "outbox-relay.scheme" .) "https" }}
      {{- if not .Values.podMonitor.tlsConfig }}
        {{- fail "set podMonitor.tlsConfig, so that Prometheus accepts the certificate in config.http.tls" }}
      {{- end }}
      scheme: https
      tlsConfig: {{ toJson .Values.podMonitor.tlsConfig }}
      {{- end }}
      relabelings:
        - action: replace
          targetLabel: job
          replacement: {{ include "outbox-relay.scrapeJob" . }}
{{- end }}
