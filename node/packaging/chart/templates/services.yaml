{{- $name := include "starling.name" . -}}
{{- $ports := list (dict "name" "http" "port" 80 "targetPort" "http") -}}
{{- /* These ports share their number with another. */ -}}
{{- $paired := list -}}
{{- if .Values.https -}}
  {{- $ports = append $ports (dict "name" "https" "port" 443 "targetPort" "https") -}}
{{- end -}}
{{- if and .Values.https .Values.http3 -}}
  {{- $ports = append $ports (dict "name" "http3" "port" 443 "targetPort" "http3" "protocol" "UDP") -}}
  {{- $paired = concat $paired (list "https" "http3") -}}
{{- end -}}
{{- if .Values.dns -}}
  {{- $target := (include "starling.ports" . | fromYaml).dns -}}
  {{- $ports = append $ports (dict "name" "dns-tcp" "port" 53 "targetPort" $target) -}}
  {{- $ports = append $ports (dict "name" "dns" "port" 53 "targetPort" $target "protocol" "UDP") -}}
  {{- $paired = concat $paired (list "dns-tcp" "dns") -}}
{{- end -}}
{{- if and .Values.service.nodePorts (ne .Values.service.type "ClusterIP") -}}
  {{- $keys := dict "80" "http" "443" "https" "53" "dns" -}}
  {{- range $port := $ports -}}
    {{- with get $.Values.service.nodePorts (get $keys (toString $port.port)) -}}
      {{- $_ := set $port "nodePort" . -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- $live := lookup "v1" "Service" .Release.Namespace $name -}}
{{- if $live -}}
  {{- /* A client-side patch merges ports by their number alone. Helm 4 keeps using it for releases of Helm 3. */ -}}
  {{- $isServerSide := false -}}
  {{- range $live.metadata.managedFields -}}
    {{- $isServerSide = or $isServerSide (and (hasPrefix "helm" .manager) (eq .operation "Apply")) -}}
  {{- end -}}
  {{- $missing := $paired -}}
  {{- range $live.spec.ports -}}
    {{- $missing = without $missing .name -}}
  {{- end -}}
  {{- $patch := list -}}
  {{- range $ports -}}
    {{- if has .name $missing -}}
      {{- $patch = append $patch (dict "op" "add" "path" "/spec/ports/-" "value" .) -}}
    {{- end -}}
  {{- end -}}
  {{- if and $patch (or (not $isServerSide) (hasPrefix "v3." .Capabilities.HelmVersion.Version)) -}}
    {{- fail (printf "Helm's client-side patch would put a UDP port in the place of the TCP port with its number. Run this, and then upgrade again: kubectl --namespace %s patch service %s --type=json --patch '%s'" .Release.Namespace $name (toJson $patch)) -}}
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
  {{- range $key, $value := pick .Values.service "loadBalancerIP" "loadBalancerClass" }}
  {{- if and $value (eq $.Values.service.type "LoadBalancer") }}
  {{ $key }}: {{ quote $value }}
  {{- end }}
  {{- end }}
  {{- with .Values.service.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  selector: {{- include "starling.selector" . | nindent 4 }}
  ports: {{- toYaml $ports | nindent 4 }}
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
