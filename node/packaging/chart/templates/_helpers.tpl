{{/* A label of each pod holds this name and 11 more characters, within a limit of 63. */}}
{{- define "starling.name" -}}
{{- $name := ternary .Release.Name (printf "%s-starling" .Release.Name) (contains "starling" .Release.Name) -}}
{{- $name | trunc 52 | trimSuffix "-" -}}
{{- end }}

{{- define "starling.keys" -}}
{{- .Values.existingSecret | default (printf "%s-keys" (include "starling.name" .)) -}}
{{- end }}

{{- define "starling.selector" -}}
app.kubernetes.io/name: starling
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "starling.labels" -}}
{{ include "starling.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* The probes reach the admin listener at the pod's address, and such a listener needs tokens. */}}
{{- define "starling.config" -}}
{{ .Values.config }}

[[admin.tokens]]
name = "chart-admin"
token_file = "/run/starling/admin.token"
scopes = ["admin"]

[[admin.tokens]]
name = "chart-metrics"
token_file = "/run/starling/metrics.token"
scopes = ["read"]
{{ end }}

{{/* The name of the Secret with the invite. It is empty if the pods hold the cluster key instead. */}}
{{- define "starling.invite" -}}
{{- if and .Values.invite .Values.existingInvite -}}
{{- fail "set only one of `invite` and `existingInvite`" -}}
{{- else if .Values.invite -}}
{{ include "starling.name" . }}-invite
{{- else -}}
{{ .Values.existingInvite | default "" }}
{{- end -}}
{{- end }}

{{/* The ports for clients. Those below 1024 need a setting of the host, so a pod takes them only if no Service translates. */}}
{{- define "starling.ports" -}}
{{- if and .Values.hostNetwork (not .Values.publicAddresses) -}}
{http: 80, https: 443, dns: 53}
{{- else -}}
{http: 8080, https: 8443, dns: 8053}
{{- end -}}
{{- end }}

{{/* The listeners for clients at `.port`, in each address family of the Service. */}}
{{- define "starling.listeners" -}}
{{- if has .Values.service.ipFamilyPolicy (list "PreferDualStack" "RequireDualStack") -}}
0.0.0.0:{{ .port }},[::]:{{ .port }}
{{- else -}}
{{ ternary "[::]" "0.0.0.0" .Values.ipv6 }}:{{ .port }}
{{- end -}}
{{- end }}

{{/* The cache's size on disk. The default is a share of the claim, because a local or NFS volume lies on a larger file system. */}}
{{- define "starling.disk" -}}
{{- if .Values.cache.disk -}}
{{ .Values.cache.disk }}
{{- else -}}
{{- $size := .Values.storage.size -}}
{{- $units := dict "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 "Pi" 0x1p50 -}}
{{- $unit := regexFind "[A-Za-z]*$" $size -}}
{{- $bytes := mulf (trimSuffix $unit $size) (get $units $unit) -}}
{{- if le $bytes 0.0 -}}
{{- fail (printf "storage.size is %q: write a quantity such as 20Gi" $size) -}}
{{- end -}}
{{ divf (mulf $bytes 0.75) $units.Mi | int64 }}MiB
{{- end -}}
{{- end }}

{{/* What the containers of a pod have in common. */}}
{{- define "starling.container" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
resources: {{- toYaml .Values.resources | nindent 2 }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
terminationMessagePolicy: FallbackToLogsOnError
volumeMounts:
  - {name: data, mountPath: /var/lib/starling}
  - {name: config, mountPath: /etc/starling, readOnly: true}
  - {name: keys, mountPath: /run/starling, readOnly: true}
  {{- with .Values.extraVolumeMounts }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end }}
