{{- $name := include "starling.name" . -}}
{{- $replicas := int .Values.replicas -}}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
{{- $running := $live | dig "spec" "replicas" 0 | int -}}
{{- if gt (sub $running $replicas) 1 -}}
{{- fail (printf "going from %d to %d replicas stops several nodes at once, which can lose the quorum and pushed content: drain and remove one at a time" $running $replicas) -}}
{{- end -}}
{{- $invite := include "starling.invite" . -}}
{{- $wasInvited := false -}}
{{- range dig "spec" "template" "spec" "initContainers" list $live -}}
{{- $wasInvited = or $wasInvited (eq .name "join") -}}
{{- end -}}
{{- if and $live (ne $wasInvited (not (empty $invite))) -}}
{{- fail "adding or removing the invite would move the pods to another mesh: keep even a used invite in the values, or install a new release" -}}
{{- end -}}
{{- if and $invite (eq .Values.pop "local") -}}
{{- fail "with an invite, say where the pods stand, such as --set region=eu,pop=ams" -}}
{{- end -}}
{{- if and .Values.dns (not (or .Values.hostNetwork .Values.publicAddresses)) -}}
{{- fail "DNS would answer with the addresses of pods: set `publicAddresses` or `hostNetwork`" -}}
{{- end -}}
{{- $namesProxies := print .Values.config .Values.extraEnv | lower | contains "trusted_proxies" -}}
{{- if and .Values.publicAddresses (not $namesProxies) -}}
{{- fail "the mesh would look for each pod's own port at `publicAddresses`, and take them out of DNS: name the load balancer in `node.trusted_proxies` of `config`" -}}
{{- end -}}
{{- $ports := include "starling.ports" . | fromYaml -}}
{{- $listeners := dict -}}
{{- range $protocol, $port := $ports -}}
{{- $_ := set $listeners $protocol (include "starling.listeners" (dict "Values" $.Values "port" $port)) -}}
{{- end -}}
{{- /* At port 53 of a host, the node chooses addresses that leave room for a local resolver. */ -}}
{{- $hasDnsBehindService := and .Values.dns .Values.publicAddresses -}}
{{- $any := ternary "[::]" "0.0.0.0" .Values.ipv6 -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "starling.labels" . | nindent 4 }}
spec:
  replicas: {{ $replicas }}
  serviceName: {{ $name }}-mesh
  # No founder is ready before all of them run.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "starling.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (include "starling.selector" . | fromYaml) (.Values.podLabels | default dict) | toYaml | nindent 8 }}
      annotations:
        checksum/config: {{ include "starling.config" . | sha256sum | quote }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- if .Values.hostNetwork }}
      hostNetwork: true
      # The names of peers and origins are in the cluster's DNS.
      dnsPolicy: ClusterFirstWithHostNet
      {{- end }}
      automountServiceAccountToken: false
      # The node would take variables such as STARLING_PORT for mistyped settings.
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      topologySpreadConstraints:
        {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
        - topologyKey: {{ . }}
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "starling.selector" $ | nindent 14 }}
        {{- end }}
      {{- range $key, $value := pick .Values "nodeSelector" "tolerations" "affinity" "priorityClassName" }}
      {{- if $value }}
      {{ $key }}: {{- toYaml $value | nindent 8 }}
      {{- end }}
      {{- end }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ quote . }}
        {{- end }}
      {{- end }}
      {{- if $invite }}
      initContainers:
        # On the volume of a member, this neither uses the invite nor needs the mesh.
        - name: join
          {{- include "starling.container" . | nindent 10 }}
          args:
            - join
            - $(INVITE)
            - --config=/etc/starling/node.toml
            - --name=$(POD_NAME)
            - --region={{ .Values.region }}
            - --pop={{ .Values.pop }}
            - --no-restart
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: INVITE
              valueFrom: {secretKeyRef: {name: {{ quote $invite }}, key: invite}}
            # The command checks the node's configuration, so it gets the node's flags as variables.
            - {name: STARLING_DATA, value: /var/lib/starling}
            - {name: STARLING_HTTP, value: {{ quote $listeners.http }}}
            {{- if .Values.https }}
            - {name: STARLING_HTTPS, value: {{ quote $listeners.https }}}
            - {name: STARLING_HTTP3, value: {{ quote .Values.http3 }}}
            {{- end }}
            {{- if $hasDnsBehindService }}
            - {name: STARLING_DNS_LISTEN, value: {{ quote $listeners.dns }}}
            {{- end }}
            - {name: STARLING_STORE_MEMORY_BYTES_MAX, value: {{ quote .Values.cache.memory }}}
            - {name: STARLING_STORE_DISK_BYTES_MAX, value: {{ include "starling.disk" . | quote }}}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      {{- end }}
      containers:
        - name: starling
          {{- include "starling.container" . | nindent 10 }}
          args:
            - node
            - --config=/etc/starling/node.toml
            - --data=/var/lib/starling
            - --name=$(POD_NAME)
            - --region={{ .Values.region }}
            - --pop={{ .Values.pop }}
            - --http={{ $listeners.http }}
            {{- if .Values.https }}
            - --https={{ $listeners.https }}
            - --set=node.http3={{ .Values.http3 }}
            {{- end }}
            {{- if $hasDnsBehindService }}
            - --set=dns.listen={{ $listeners.dns }}
            {{- end }}
            {{- with .Values.publicAddresses }}
            - {{ printf "--set=node.public_addresses=%s" (join "," .) | quote }}
            {{- end }}
            - --admin={{ $any }}:9000
            {{- /* An invited node on a host finds its address as any machine does, also behind NAT. */}}
            {{- if not (and $invite .Values.hostNetwork) }}
            - --mesh={{ $any }}:7000
            - --set=mesh.advertise=$(POD_IP)
            {{- end }}
            {{- if not $invite }}
            - --cluster-key=/run/starling/cluster.key
            - --set=mesh.secret_file=/run/starling/cluster.secret
            {{- end }}
            - {{ printf "--memory=%s" .Values.cache.memory | quote }}
            - {{ printf "--disk=%s" (include "starling.disk" .) | quote }}
            {{- with .Values.origin }}
            - {{ printf "--origin=%s" . | replace "$" "$$" | quote }}
            {{- end }}
          envFrom:
            - configMapRef: {name: {{ $name }}-founders}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            # Commands in `kubectl exec` use this.
            - name: STARLING_TOKEN
              valueFrom: {secretKeyRef: {name: {{ include "starling.keys" . | quote }}, key: admin.token}}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: http, containerPort: {{ $ports.http }}}
            - {name: https, containerPort: {{ $ports.https }}}
            - {name: http3, containerPort: {{ $ports.https }}, protocol: UDP}
            - {name: admin, containerPort: 9000}
            - {name: mesh, containerPort: 7000}
            - {name: gossip, containerPort: 7000, protocol: UDP}
            - {name: link, containerPort: 7100, protocol: UDP}
          # A large store takes a while to open. A node that waits for the mesh is alive, and a restart would not help it.
          startupProbe:
            httpGet: {path: /healthz, port: admin}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet: {path: /healthz, port: admin}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: admin}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          lifecycle:
            preStop:
              sleep: {seconds: {{ .Values.stopDelaySeconds }}}
      volumes:
        # Mode 288 is 0440. The node refuses a key that every user can read.
        - name: config
          secret: {secretName: {{ $name }}-config, defaultMode: 288}
        - name: keys
          secret: {secretName: {{ include "starling.keys" . | quote }}, defaultMode: 288}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size | quote }}
