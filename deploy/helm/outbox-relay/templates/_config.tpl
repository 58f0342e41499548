{{/* Spells a choice as the relay reads it: case and separators do not matter. */}}
{{- define "outbox-relay.choice" -}}
{{ regexReplaceAll `[-_\s]` (toString . | lower) "" }}
{{- end }}

{{/* Takes a configuration. Not empty if the checkpoint is a file. */}}
{{- define "outbox-relay.fileStore" -}}
{{ if eq (include "outbox-relay.choice" ((.checkpoint).store | default "file")) "file" }}true{{ end }}
{{- end }}

{{/* Takes a configuration. Not empty if a lost volume would lose a binlog position. */}}
{{- define "outbox-relay.positionFile" -}}
{{- if include "outbox-relay.fileStore" . }}
  {{- range .sources | default (list dict) }}
    {{- if ne (include "outbox-relay.choice" (.mode | default ($.source).mode)) "poll" }}true{{ end }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Not empty if the state volume is persistent: the checkpoint is a file, and only one pod runs at a time. */}}
{{- define "outbox-relay.persistent" -}}
{{- if and (le (int .Values.replicas) 1) (eq (.Values.strategy.type | default "Recreate") "Recreate") }}
  {{- include "outbox-relay.fileStore" .Values.config }}
{{- else if or (include "outbox-relay.positionFile" .Values.config)
  (and (include "outbox-relay.fileStore" .Values.config) (.Values.config.audit).enabled) }}
  {{- fail "two pods cannot share a checkpoint file; set config.checkpoint.store to mysql or kafka" }}
{{- end }}
{{- end }}

{{/* Not empty if the Job moves the checkpoint out of its file, and so still needs the persistent volume. */}}
{{- define "outbox-relay.leavesFile" -}}
{{ if regexMatch `(?i)\bmove\b.* --from[ =]checkpoint\.store=file\b` (join " " .Values.job.args) }}true{{ end }}
{{- end }}

{{/* http or https. */}}
{{- define "outbox-relay.scheme" -}}
{{ if ((.Values.config.http).tls).cert }}https{{ else }}http{{ end }}
{{- end }}

{{/* Takes a configuration, and fails if a key or a connection string holds a secret. ${env:NAME} holds none. */}}
{{- define "outbox-relay.refuseSecrets" -}}
{{- $sections := list (omit . "tables" "sources") }}
{{- range .sources }}
  {{- $sections = append $sections (omit . "tables") }}
{{- end }}
{{- $json := $sections | toRawJson | replace `\\` "_" | replace `\"` "_" }}
{{- $json = regexReplaceAll `\$\{env:[\w.-]+(:-)?\}` $json "" }}
{{- $secret := regexMatch `"(\w*password|client_secret)":("[^"]|[^"n])` $json }}
{{- /* A receiver's token can be the whole login. */}}
{{- $secret = or $secret (regexMatch `"endpoint":"\w+://[^/"@:]+@` $json) }}
{{- range regexFindAll `"(address|brokers|endpoint|\w*url)":\[?("[^"]*",?)+` $json -1 }}
  {{- $inURL := regexMatch `:([^/"\[]|/[^/"])([^"?]*@|[^"]*@(tcp|unix)\()` . }}
  {{- $secret = or $secret $inURL (regexMatch `(?i)[?&](\w*password|client_secret)=[^&"]` .) }}
{{- end }}
{{- if $secret }}
  {{- fail "config would put a secret in a ConfigMap; use existingSecrets and password_file, or ${env:NAME}" }}
{{- end }}
{{- end }}

{{/*
Takes a configuration, and fails if a required key is missing. The schema cannot require these keys, because
"helm lint" would then fail on the default values.
*/}}
{{- define "outbox-relay.requireKeys" -}}
{{- $required := list "name" "kafka" }}
{{- if not .sources }}
  {{- $required = concat $required (list "source" "tables") }}
{{- end }}
{{- range .sources }}
  {{- if not (hasKey . "tables") }}{{ $required = append $required "tables" }}{{ end }}
{{- end }}

{{- $missing := list }}
{{- range uniq $required }}
  {{- if kindIs "invalid" (index $ .) }}{{ $missing = append $missing (print "config." .) }}{{ end }}
{{- end }}
{{- with $missing }}
  {{- fail (printf "set %s; the chart's README.md has an example" (join ", " .)) }}
{{- end }}
{{- end }}

{{/* The configuration file. It refuses values that would lose the checkpoint or expose a password. */}}
{{- define "outbox-relay.config" -}}
{{- include "outbox-relay.requireKeys" (.Values.config | default dict) }}
{{- $dir := "/var/lib/outbox-relay" }}
{{- $address := printf ":%d" (int .Values.port) }}
{{- $defaults := dict "http" (dict "address" $address) "limits" (dict "spool_dir" $dir) }}
{{- $config := merge (deepCopy .Values.config) $defaults }}
{{- if ne $config.http.address $address }}
  {{- fail "set port instead of config.http.address, so that the probes reach the relay" }}
{{- end }}
{{- $store := include "outbox-relay.choice" (($config.checkpoint).store | default "file") }}
{{- if not (has $store (list "file" "mysql" "kafka")) }}
  {{- fail "write file, mysql or kafka as config.checkpoint.store; the chart chooses the volume by it" }}
{{- end }}
{{- range .Values.env }}
  {{- if regexMatch `(?i)^OUTBOX_RELAY__(CHECKPOINT__(STORE|PATH)|SOURCE__MODE|HTTP__TLS__CERT)$` .name }}
    {{- fail (printf "move %s from env to config; the chart chooses the volume and the probes by it" .name) }}
  {{- end }}
{{- end }}
{{- include "outbox-relay.refuseSecrets" $config }}
{{- if or (include "outbox-relay.fileStore" $config) (include "outbox-relay.leavesFile" .) }}
  {{- /* The path is fixed, so that a renamed relay finds the old checkpoint and refuses to start afresh. */}}
  {{- $config = merge $config (dict "checkpoint" (dict "path" (print $dir "/outbox-relay.checkpoint"))) }}
  {{- if ne (dir $config.checkpoint.path) $dir }}
    {{- fail (printf "config.checkpoint.path must be in %s, the persistent volume" $dir) }}
  {{- end }}
{{- end }}
{{- /* Polling pods that each have a file cannot keep the audit's progress, so the audit stays off. */}}
{{- if and (include "outbox-relay.fileStore" $config) (not (include "outbox-relay.persistent" .)) }}
  {{- $config = merge $config (dict "audit" (dict "enabled" false)) }}
{{- end }}
{{- toYaml $config }}
{{- end }}
