{{- if and (include "outbox-relay.persistent" .) (not .Values.storage.existingClaim) }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{- include "outbox-relay.metadata" (list . dict) | nindent 2 }}
  annotations:
    # Without its checkpoint, a reinstalled relay would start over.
    helm.sh/resource-policy: keep
spec:
  accessModes: [ReadWriteOnce]
  {{- with .Values.storage.className }}
  storageClassName: {{ quote . }}
  {{- end }}
  resources:
    requests:
      storage: {{ .Values.storage.size | quote }}
{{- end }}
