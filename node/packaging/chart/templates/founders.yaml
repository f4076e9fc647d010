{{- /* The first pods form the Raft group and are everybody's peers. This is outside the pod template, so that scaling restarts no pod. */ -}}
{{- $name := include "starling.name" . -}}
{{- $invite := include "starling.invite" . -}}
{{- $peers := list -}}
{{- $founders := min .Values.replicas 3 | int -}}
{{- /* A pod that is its own only peer would count as cut off from the mesh. */ -}}
{{- if gt $founders 1 -}}
{{- range until $founders -}}
{{- $peers = append $peers (printf "%s-%d.%s-mesh.%s.svc:7000" $name . $name $.Release.Namespace) -}}
{{- end -}}
{{- end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-founders
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "starling.labels" . | nindent 4 }}
data:
  {{- /* An invited pod has the peers that the mesh gave it, which this variable replaces. */}}
  {{- if or .Values.peers (and $peers (not $invite)) }}
  STARLING_PEERS: {{ concat $peers (.Values.peers | default list) | join "," | quote }}
  {{- end }}
  {{- /* Another PoP may have the region's group, so a single pod must not begin one alone. */}}
  {{- if or (gt $founders 1) (not (or .Values.peers $invite)) }}
  STARLING_REGION_EXPECT: {{ $founders | quote }}
  {{- end }}
