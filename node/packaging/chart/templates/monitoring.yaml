{{- $monitoring := .Values.monitoring | default dict -}}
{{- $labels := merge (include "starling.labels" . | fromYaml) ($monitoring.labels | default dict) -}}
{{- if $monitoring.serviceMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "starling.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  # The alerts expect the job `starling`.
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels: {{- include "starling.selector" . | nindent 6 }}
  endpoints:
    - port: admin
      # The operator's label `service` would replace that of the metrics.
      honorLabels: true
      authorization:
        credentials: {name: {{ include "starling.keys" . | quote }}, key: metrics.token}
{{- end }}
{{- if $monitoring.prometheusRule }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "starling.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- toYaml $labels | nindent 4 }}
spec: {{- .Files.Get "alerts.yml" | required "the chart lacks alerts.yml" | nindent 2 }}
{{- end }}
