apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "starling.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "starling.labels" . | nindent 4 }}
spec:
  # Any two pods may be voters of a group of three.
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "starling.selector" . | nindent 6 }}
