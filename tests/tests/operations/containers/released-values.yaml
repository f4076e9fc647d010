# The defaults of an earlier release. `helm upgrade --reuse-values` renders the chart with these in the place of its own.
image:
  repository: starling
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []
replicas: 3
region: local
pop: local
origin: ""
config: ""
existingSecret: ""
cache:
  memory: 25%
  disk: 15GiB
storage:
  size: 20Gi
  className: ""
resources:
  requests: {cpu: 500m, memory: 1Gi}
  limits: {memory: 1Gi}
https: false
http3: false
service:
  type: ClusterIP
  annotations: {}
  externalTrafficPolicy: Local
ipv6: false
stopDelaySeconds: 5
terminationGracePeriodSeconds: 90
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
podAnnotations: {}
nodeSelector: {}
tolerations: []
affinity: {}
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
