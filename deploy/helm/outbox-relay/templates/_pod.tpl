{{/* What the pods of the Deployment and the Job have in common. */}}
{{- define "outbox-relay.pod" -}}
automountServiceAccountToken: {{ (.Values.serviceAccount).automount | default false }}
{{- with include "outbox-relay.serviceAccountName" . }}
serviceAccountName: {{ quote . }}
{{- end }}
enableServiceLinks: false
terminationGracePeriodSeconds: 25
securityContext: {{ toJson .Values.podSecurityContext }}
{{- range $key := list "imagePullSecrets" "priorityClassName" "nodeSelector" "tolerations" }}
{{- with get $.Values $key }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- with .Values.topologySpreadConstraints }}
topologySpreadConstraints:
  {{- $ownPods := dict "matchLabels" (include "outbox-relay.selector" $ | fromYaml) }}
  {{- range . }}
  - {{ set (deepCopy .) "labelSelector" (.labelSelector | default $ownPods) | toJson }}
  {{- end }}
{{- end }}
affinity:
  {{- with .Values.affinity }} {{ toJson . }}
  {{- else }}
  podAntiAffinity:
    preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 100
        podAffinityTerm:
          topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels: {{- include "outbox-relay.selector" . | nindent 14 }}
  {{- end }}
volumes:
  - name: config
    configMap:
      name: {{ include "outbox-relay.name" . }}
  {{- if .group }}
  - name: all-groups
    configMap:
      name: {{ include "outbox-relay.name" (omit . "group") }}
  {{- end }}
  - name: state
    {{- if or (include "outbox-relay.persistent" .) (include "outbox-relay.leavesFile" .) }}
    persistentVolumeClaim:
      claimName: {{ .Values.storage.existingClaim | default (include "outbox-relay.name" .) | quote }}
    {{- else }}
    emptyDir:
      sizeLimit: {{ .Values.storage.size | quote }}
    {{- end }}
  - name: tmp
    emptyDir: {}
  {{- range $i, $name := .Values.existingSecrets }}
  - name: secret-{{ $i }}
    secret:
      secretName: {{ quote $name }}
      defaultMode: 0440
  {{- end }}
  {{- range .Values.extraVolumes }}
  - {{ toJson . }}
  {{- end }}
{{- if and .Values.extraContainers (include "outbox-relay.nativeSidecars" .) }}
initContainers:
  {{- range .Values.extraContainers }}
  - {{ set (deepCopy .) "restartPolicy" "Always" | toJson }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Not empty if the cluster has sidecars that outlast the relay's last checkpoint, and that let a Job end. */}}
{{- define "outbox-relay.nativeSidecars" -}}
{{ if semverCompare ">=1.29.0-0" .Capabilities.KubeVersion.Version }}true{{ end }}
{{- end }}

{{- define "outbox-relay.container" -}}
{{- $tag := print ":" (.Values.image.tag | default .Chart.AppVersion) }}
{{- with .Values.image.digest }}{{ $tag = print "@" . }}{{ end -}}
image: {{ print .Values.image.repository $tag | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- with .Values.env }}
env: {{ toJson . }}
{{- end }}
{{- with .Values.envFrom }}
envFrom: {{ toJson . }}
{{- end }}
resources: {{ toJson .Values.resources }}
securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
volumeMounts:
  - {name: config, mountPath: /etc/outbox-relay, readOnly: true}
  {{- if .group }}
  - {name: all-groups, mountPath: /etc/all-groups, readOnly: true}
  {{- end }}
  - {name: state, mountPath: /var/lib/outbox-relay}
  - {name: tmp, mountPath: /tmp}
  {{- range $i, $name := .Values.existingSecrets }}
  - name: secret-{{ $i }}
    mountPath: {{ print "/run/secrets/outbox-relay/" $name | quote }}
    readOnly: true
  {{- end }}
  {{- range .Values.extraVolumeMounts }}
  - {{ toJson . }}
  {{- end }}
{{- end }}
