{{- $installed := lookup "v1" "ConfigMap" .Release.Namespace (include "outbox-relay.name" .) }}
{{- /* Renamed objects would get a new, empty volume, so the relay would start without its checkpoint. */}}
{{- if and .Release.IsUpgrade (not $installed) }}
  {{- range (lookup "v1" "ConfigMap" .Release.Namespace "").items }}
    {{- if eq (dig "metadata" "labels" "app.kubernetes.io/instance" "" .) $.Release.Name }}
      {{- $old := dig "data" "outbox-relay.yaml" "" . | fromYaml }}
      {{- if and (eq (toString $old.name) (toString $.Values.config.name)) (include "outbox-relay.positionFile" $old) }}
        {{- $installed = . }}
      {{- end }}
    {{- end }}
  {{- end }}
  {{- if and $installed (not .Values.storage.existingClaim) }}
    {{- $advice := printf "set storage.existingClaim=%s to keep it" $installed.metadata.name }}
    {{- fail (print "the new name would leave the checkpoint's volume behind; " $advice) }}
  {{- end }}
{{- end }}
{{- /* Another store unmounts the volume, so the relay could not notice that it leaves a checkpoint behind. */}}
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
metadata: {{- include "outbox-relay.metadata" (list . dict) | nindent 2 }}
data:
  outbox-relay.yaml: | {{- include "outbox-relay.config" . | nindent 4 }}
{{- end }}
