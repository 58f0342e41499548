{{- include "outbox-relay.eachGroup" (list . "outbox-relay.service") }}

{{- define "outbox-relay.service" }}
{{- if .Values.service.enabled }}
apiVersion: v1
kind: Service
metadata: {{- include "outbox-relay.metadata" (list . dict) | nindent 2 }}
spec:
  # The status page matters most while the relay is not ready. Through the Service, the page needs http.token_file.
  publishNotReadyAddresses: true
  sessionAffinity: ClientIP
  selector: {{- include "outbox-relay.selector" . | nindent 4 }}
  ports:
    - name: {{ include "outbox-relay.scheme" . }}
      port: {{ .Values.port }}
      targetPort: http
{{- end }}
{{- end }}
