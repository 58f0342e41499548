{{/*
The name of the release's objects, or of those of .group. Kubernetes allows 63 characters, and the Job adds "-job" to
the name without a group.
*/}}
{{- define "outbox-relay.name" -}}
{{- $base := .Values.fullnameOverride | default (print .Release.Name "-" (.Values.nameOverride | default "relay")) }}
{{- if gt (len $base) 59 }}
  {{- fail (printf "the name %s has more than 59 characters; shorten nameOverride or fullnameOverride" $base) }}
{{- end }}
{{- $name := list $base .group | compact | join "-" }}
{{- if gt (len $name) 63 }}
  {{- fail (printf "the name %s has more than 63 characters; shorten the group's name" $name) }}
{{- end }}
{{- $name }}
{{- end }}

{{/* The labels that identify the release. Selectors use them, so they must not include commonLabels. */}}
{{- define "outbox-relay.labels" -}}
app.kubernetes.io/name: {{ .Values.nameOverride | default "outbox-relay" | toYaml }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/*
Takes the root context and the labels that the values give to one object, such as podLabels. Renders those labels and
commonLabels. A common label cannot replace a label of the object, or a label that selectors use.
*/}}
{{- define "outbox-relay.userLabels" -}}
{{- $labels := omit ((first .).Values.commonLabels | default dict)
  "app.kubernetes.io/name" "app.kubernetes.io/instance" "app.kubernetes.io/component" "outbox-relay/group" }}
{{- range $key, $value := last . }}
  {{- $_ := set $labels $key $value }}
{{- end }}
{{- with $labels }}{{ toYaml . }}{{ end }}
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

{{/* Takes the root context and the labels that the values give to this object. */}}
{{- define "outbox-relay.metadata" -}}
{{- $root := first . -}}
name: {{ include "outbox-relay.name" $root }}
namespace: {{ $root.Release.Namespace | quote }}
labels: {{- include "outbox-relay.labels" $root | nindent 2 }}
  {{- with include "outbox-relay.userLabels" . }}{{ nindent 2 . }}{{ end }}
{{- end }}

{{/* Empty if the pods use the namespace's default account. serviceAccountName is the older spelling. */}}
{{- define "outbox-relay.serviceAccountName" -}}
{{- $account := .Values.serviceAccount | default dict }}
{{- $names := list $account.name .Values.serviceAccountName | compact | uniq }}
{{- if gt (len $names) 1 }}
  {{- fail "serviceAccount.name and serviceAccountName name different accounts; remove serviceAccountName" }}
{{- else if $names }}
  {{- first $names }}
{{- else if $account.create }}
  {{- include "outbox-relay.name" (omit . "group") }}
{{- end }}
{{- end }}

{{/* The job label of this release's metrics. Groups share it, so that a source that moves is not reported as down. */}}
{{- define "outbox-relay.scrapeJob" -}}
{{ .Release.Namespace }}/{{ include "outbox-relay.name" . }}
{{- end }}
