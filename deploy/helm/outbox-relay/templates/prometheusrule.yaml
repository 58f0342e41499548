{{- if .Values.prometheusRule.enabled }}
{{- if not .Values.podMonitor.enabled }}
  {{- fail "the alerts select the PodMonitor's job label; set podMonitor.enabled too" }}
{{- end }}
{{- /* Limit every selector to this release, so that releases do not repeat each other's alerts. */}}
{{- $scoped := printf "${0}{job=%q}" (include "outbox-relay.scrapeJob" .) }}
{{- $text := regexReplaceAll `\b(outbox_relay|process)[_:]\w+` (.Files.Get "prometheus-rules.yaml") $scoped }}
{{- $text = replace `"}{` `", ` $text }}
{{- with .Values.prometheusRule.runbookURL }}
  {{- $text = replace "file:///usr/share/doc/outbox-relay/runbook.md" . $text }}
{{- else }}
  {{- $text = regexReplaceAll ` *runbook_url: .*\n` $text "" }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {{- include "outbox-relay.metadata" (list . .Values.prometheusRule.labels) | nindent 2 }}
spec:
  groups:
    {{- range (fromYaml $text).groups }}
    - name: {{ .name }}
      rules:
        {{- range .rules }}
        {{- if .record }}
        {{- $_ := set . "record" (regexFind `^[\w:]+` .record) }}
        {{- $_ := set . "labels" (dict "job" (include "outbox-relay.scrapeJob" $)) }}
        {{- list . | toYaml | nindent 8 }}
        {{- else if not (has .alert $.Values.prometheusRule.disabled) }}
        {{- $_ := set .labels "namespace" $.Release.Namespace }}
        {{- list . | toYaml | nindent 8 }}
        {{- end }}
        {{- end }}
    {{- end }}
{{- end }}
