{{- $name := include "starling.name" . -}}
{{- $replicas := int .Values.replicas -}}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "replicas" 0 | int -}}
{{- if gt (sub $running $replicas) 1 -}}
{{- fail (printf "going from %d to %d replicas stops several nodes at once, which can lose the quorum and pushed content: drain and remove one at a time" $running $replicas) -}}
{{- end -}}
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
      labels: {{- include "starling.selector" . | nindent 8 }}
      annotations:
        checksum/config: {{ include "starling.config" . | sha256sum | quote }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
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
      {{- range $key, $value := pick .Values "nodeSelector" "tolerations" "affinity" }}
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
      containers:
        - name: starling
          image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - node
            - --config=/etc/starling/node.toml
            - --data=/var/lib/starling
            - --name=$(POD_NAME)
            - --region={{ .Values.region }}
            - --pop={{ .Values.pop }}
            - --http={{ $any }}:8080
            {{- if .Values.https }}
            - --https={{ $any }}:8443
            - --set=node.http3={{ .Values.http3 }}
            {{- end }}
            - --admin={{ $any }}:9000
            - --mesh={{ $any }}:7000
            - --set=mesh.advertise=$(POD_IP)
            - --cluster-key=/run/starling/cluster.key
            - --set=mesh.secret_file=/run/starling/cluster.secret
            - {{ printf "--memory=%s" .Values.cache.memory | quote }}
            - {{ printf "--disk=%s" .Values.cache.disk | quote }}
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
            - {name: http, containerPort: 8080}
            - {name: https, containerPort: 8443}
            - {name: http3, containerPort: 8443, protocol: UDP}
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
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - {name: data, mountPath: /var/lib/starling}
            - {name: config, mountPath: /etc/starling, readOnly: true}
            - {name: keys, mountPath: /run/starling, readOnly: true}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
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
