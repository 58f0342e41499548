{{/* A release name has at most 53 characters, so without a group this and "-job" fit in 63. */}}
{{- define "outbox-relay.name" -}}
{{- $name := list .Release.Name "relay" .group | compact | join "-" }}
{{- if gt (len $name) 63 }}
  {{- fail (printf "the name %s has more than 63 characters; shorten the group's name" $name) }}
{{- end }}
{{- $name }}
{{- end }}

{{- define "outbox-relay.labels" -}}
app.kubernetes.io/name: outbox-relay
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/*
Selects the relay's pods, or those of .group, but not the Job's. Groups have their own component, because the selector
of a Deployment without groups cannot be changed and must not match their pods.
*/}}
{{- define "outbox-relay.selector" -}}
{{ include "outbox-relay.labels" . }}
app.kubernetes.io/component: {{ if include "outbox-relay.grouped" . }}relay-group{{ else }}relay{{ end }}
{{- with .group }}
outbox-relay/group: {{ quote . }}
{{- end }}
{{- end }}

{{/* Ends inside labels, so that a template can add more. */}}
{{- define "outbox-relay.metadata" -}}
name: {{ include "outbox-relay.name" . }}
namespace: {{ .Release.Namespace | quote }}
labels: {{- include "outbox-relay.labels" . | nindent 2 }}
{{- end }}

{{/* The job label of this release's metrics. Groups share it, so that a source that moves is not reported as down. */}}
{{- define "outbox-relay.scrapeJob" -}}
{{ .Release.Namespace }}/{{ include "outbox-relay.name" . }}
{{- end }}
