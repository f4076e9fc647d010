{{- /* The configuration is a Secret, because it may hold the credentials of origins. */ -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "starling.name" . }}-config
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "starling.labels" . | nindent 4 }}
data:
  node.toml: {{ include "starling.config" . | b64enc | quote }}
{{- if not .Values.existingSecret }}
{{- $stored := (lookup "v1" "Secret" .Release.Namespace (include "starling.keys" .)).data | default dict }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "starling.keys" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "starling.labels" . | nindent 4 }}
  annotations:
    # The volumes outlive the release, and so do their keys.
    helm.sh/resource-policy: keep
# Without access to the cluster, each rendering has new keys. Applying those must fail, or it would split the mesh.
immutable: true
data:
  {{- range list "cluster.key" "cluster.secret" "admin.token" "metrics.token" }}
  {{ . }}: {{ get $stored . | default (randBytes 32 | sha256sum | b64enc) | quote }}
  {{- end }}
{{- end }}
{{- if .Values.invite }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "starling.invite" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "starling.labels" . | nindent 4 }}
data:
  invite: {{ .Values.invite | trim | b64enc | quote }}
{{- end }}
