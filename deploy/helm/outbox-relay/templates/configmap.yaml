{{- /* Another store unmounts the volume, so the relay could not notice that it leaves a checkpoint behind. */}}
{{- $installed := lookup "v1" "ConfigMap" .Release.Namespace (include "outbox-relay.name" .) }}
{{- $moving := or (include "outbox-relay.leavesFile" .) (has "set" .Values.job.args) }}
{{- if and $installed (not (include "outbox-relay.persistent" .)) (not $moving) }}
  {{- $old := dig "data" "outbox-relay.yaml" "" $installed | fromYaml }}
  {{- if include "outbox-relay.positionFile" $old }}
    {{- fail "the new store lacks the checkpoint; run checkpoint move as a Job (see docs/run/deploy.md)" }}
  {{- end }}
{{- end }}
{{- /* With groups, this one has all sources, for commands such as verify. */}}
{{- include "outbox-relay.configMap" . }}
{{- if include "outbox-relay.grouped" . }}
  {{- include "outbox-relay.eachGroup" (list . "outbox-relay.configMap") }}
{{- end }}

{{- define "outbox-relay.configMap" }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "outbox-relay.metadata" . | nindent 2 }}
data:
  outbox-relay.yaml: | {{- include "outbox-relay.config" . | nindent 4 }}
{{- end }}
