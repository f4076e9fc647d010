{{- $name := include "starling.name" . -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "starling.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  {{- if ne .Values.service.type "ClusterIP" }}
  externalTrafficPolicy: {{ .Values.service.externalTrafficPolicy }}
  {{- end }}
  selector: {{- include "starling.selector" . | nindent 4 }}
  ports:
    - {name: http, port: 80, targetPort: http}
    {{- if .Values.https }}
    - {name: https, port: 443, targetPort: https}
    {{- end }}
    {{- if and .Values.https .Values.http3 }}
    - {name: http3, port: 443, targetPort: http3, protocol: UDP}
    {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-admin
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "starling.labels" . | nindent 4 }}
spec:
  selector: {{- include "starling.selector" . | nindent 4 }}
  ports:
    - {name: admin, port: 9000, targetPort: admin}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-mesh
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "starling.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # A new node is ready only after it has found the others.
  publishNotReadyAddresses: true
  selector: {{- include "starling.selector" . | nindent 4 }}
  ports:
    - {name: mesh, port: 7000, targetPort: mesh}
