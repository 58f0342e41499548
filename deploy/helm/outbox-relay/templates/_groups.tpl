{{/* Not empty if the sources are divided into groups. A group that is empty or null does not count. */}}
{{- define "outbox-relay.grouped" -}}
{{ if .Values.groups | default dict | values | compact }}true{{ end }}
{{- end }}

{{/*
Takes the root context and a template's name. Renders the template for each group, with the group's name as .group and
only its sources in .Values.config. Without groups, it renders the template once.
*/}}
{{- define "outbox-relay.eachGroup" -}}
{{- $root := first . }}
{{- $template := last . }}
{{- if include "outbox-relay.grouped" $root }}
  {{- include "outbox-relay.checkGroups" $root }}
  {{- $entries := dict }}
  {{- range $root.Values.config.sources }}
    {{- $_ := set $entries (toString .name) . }}
  {{- end }}
  {{- range $group, $names := $root.Values.groups }}
    {{- if $names }}
      {{- $sources := list }}
      {{- /* Sorted, so that reordering a list replaces no pod. */}}
      {{- range sortAlpha $names }}
        {{- $sources = append $sources (get $entries .) }}
      {{- end }}
      {{- $config := set (omit $root.Values.config "sources") "sources" $sources }}
      {{- $context := pick $root "Release" "Chart" "Capabilities" }}
      {{- $_ := set $context "Values" (set (omit $root.Values "config") "config" $config) }}
      {{- $_ := set $context "group" $group }}
      {{- print "\n---\n" (include $template $context) }}
    {{- end }}
  {{- end }}
{{- else }}
  {{- include $template $root }}
{{- end }}
{{- end }}

{{/* Fails unless each source is in exactly one group, and can take its checkpoint to another. */}}
{{- define "outbox-relay.checkGroups" -}}
{{- if not .Values.config.sources }}
  {{- fail "groups divides config.sources, which is empty; list the servers there, or remove groups" }}
{{- end }}
{{- if include "outbox-relay.fileStore" .Values.config }}
  {{- fail "a checkpoint file cannot move between groups; set config.checkpoint.store to mysql or kafka" }}
{{- end }}
{{- $groupOf := dict }}
{{- $relays := dict }}
{{- range .Values.config.sources }}
  {{- if hasKey $groupOf (toString .name) }}
    {{- fail (printf "config.sources has two entries named %v; give each its own name" .name) }}
  {{- end }}
  {{- $relay := .relay_name | default (printf "%v-%v" $.Values.config.name .name) | toString }}
  {{- if hasKey $relays $relay }}
    {{- fail (printf "config.sources has two entries with the relay name %s; remove relay_name from one" $relay) }}
  {{- end }}
  {{- $_ := set $relays $relay true }}
  {{- $_ := set $groupOf (toString .name) "" }}
{{- end }}
{{- range $group, $names := .Values.groups }}
  {{- range $name := toStrings ($names | default list) }}
    {{- if not (hasKey $groupOf $name) }}
      {{- fail (printf "groups.%s lists %s, but config.sources has no entry of that name" $group $name) }}
    {{- end }}
    {{- with get $groupOf $name }}
      {{- fail (printf "the source %s is in groups.%s and in groups.%s; list it once" $name . $group) }}
    {{- end }}
    {{- $_ := set $groupOf $name $group }}
  {{- end }}
{{- end }}
{{- range $name, $group := $groupOf }}
  {{- if not $group }}
    {{- fail (printf "the source %s is in no group, so nothing would publish it; add it to groups" $name) }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Not empty if a Job runs instead of these pods. */}}
{{- define "outbox-relay.stopped" -}}
{{ if and .Values.job.args (eq (include "outbox-relay.jobGroup" .) (.group | default "")) }}true{{ end }}
{{- end }}

{{/* The group that job.args stops. Empty without groups. */}}
{{- define "outbox-relay.jobGroup" -}}
{{- $group := list .Values.job.group | join "" }}
{{- if include "outbox-relay.grouped" . }}
  {{- if not (get .Values.groups $group) }}
    {{- fail "job.args stops one group; set job.group to the group of the source that the command is for" }}
  {{- end }}
{{- else if $group }}
  {{- fail "job.group is set, but there are no groups; remove it, and job.args stops all sources" }}
{{- end }}
{{- $group }}
{{- end }}
