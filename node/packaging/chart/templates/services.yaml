{{- $name := include "starling.name" . -}}
{{- $live := lookup "v1" "Service" .Release.Namespace $name -}}
{{- if and $live .Values.https .Values.http3 -}}
  {{- /* A client-side patch merges ports by their number alone. Helm 4 keeps using it for releases of Helm 3. */ -}}
  {{- $isServerSide := false -}}
  {{- range $live.metadata.managedFields -}}
    {{- $isServerSide = or $isServerSide (and (hasPrefix "helm" .manager) (eq .operation "Apply")) -}}
  {{- end -}}
  {{- $missing := dict "https" "TCP" "http3" "UDP" -}}
  {{- range $live.spec.ports -}}
    {{- $missing = omit $missing .name -}}
  {{- end -}}
  {{- $patch := list -}}
  {{- range $port := list "https" "http3" -}}
    {{- with get $missing $port -}}
      {{- $patch = append $patch (dict "op" "add" "path" "/spec/ports/-" "value" (dict "name" $port "port" 443 "targetPort" $port "protocol" .)) -}}
    {{- end -}}
  {{- end -}}
  {{- if and $patch (or (not $isServerSide) (hasPrefix "v3." .Capabilities.HelmVersion.Version)) -}}
    {{- fail (printf "Helm's client-side patch would put UDP port 443 in the place of HTTPS. Run this, and then upgrade again: kubectl --namespace %s patch service %s --type=json --patch '%s'" .Release.Namespace $name (toJson $patch)) -}}
  {{- end -}}
{{- end -}}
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
