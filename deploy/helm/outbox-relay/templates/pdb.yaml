{{- include "outbox-relay.eachGroup" (list . "outbox-relay.pdb") }}

{{- define "outbox-relay.pdb" }}
{{- if and .Values.podDisruptionBudget.enabled (gt (int .Values.replicas) 1) }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "outbox-relay.metadata" (list . dict) | nindent 2 }}
spec:
  minAvailable: 1
  # A halted relay must not block a node drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "outbox-relay.selector" . | nindent 6 }}
{{- end }}
{{- end }}
