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
