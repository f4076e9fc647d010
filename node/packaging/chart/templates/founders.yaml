{{- /* The first pods form the Raft group and are everybody's peers. This is outside the pod template, so that scaling restarts no pod. */ -}}
{{- $name := include "starling.name" . -}}
{{- $peers := list -}}
{{- range until (min .Values.replicas 3 | int) -}}
{{- $peers = append $peers (printf "%s-%d.%s-mesh.%s.svc:7000" $name . $name $.Release.Namespace) -}}
{{- end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-founders
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "starling.labels" . | nindent 4 }}
data:
  STARLING_PEERS: {{ join "," $peers | quote }}
  STARLING_REGION_EXPECT: {{ len $peers | quote }}
