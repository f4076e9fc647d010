image:
  repository: starling
  # The default is the chart's version.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Three nodes survive the loss of one. An upgrade may lower this number by one.
replicas: 3
region: local
pop: local

# Every host is served from this origin. Leave it empty to define services in `config`, or at run time.
origin: ""
# This text is the nodes' configuration file. The chart sets names, listeners, keys and cache sizes, which override it.
config: ""

# The chart creates the keys, unless this names a Secret with cluster.key, cluster.secret, admin.token and metrics.token.
existingSecret: ""

cache:
  # A size, or a share of the container's memory limit.
  memory: 25%
  # A size, or a share of the volume's file system. Pushed content and the logs need room beside it.
  disk: 15GiB

# Kubernetes refuses to change these in an upgrade. To grow a volume, edit its claim.
storage:
  size: 20Gi
  # The default is the cluster's default class.
  className: ""

# The cache, images, the firewall and functions share the limit on memory, however many cores the host has.
resources:
  requests: {cpu: 500m, memory: 1Gi}
  limits: {memory: 1Gi}

# This adds port 443. Certificates come from `[acme]` in `config`, or from `starling certificates set`.
https: false
# With `https`, this adds UDP port 443, which not every load balancer can carry beside TCP.
http3: false

# The Service for clients, on port 80.
service:
  type: ClusterIP
  annotations: {}
  # With a LoadBalancer or NodePort, `Local` keeps the clients' addresses.
  externalTrafficPolicy: Local

# Set this if the pods' first address is IPv6.
ipv6: false

# A stopping pod serves for this long, while Services and load balancers stop sending to it.
stopDelaySeconds: 5
# This must exceed `stopDelaySeconds`, plus twice `node.drain_timeout`, plus five seconds.
terminationGracePeriodSeconds: 90

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  # Otherwise every start changes the mode of each file in the cache.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

podAnnotations: {}
nodeSelector: {}
tolerations: []
affinity: {}
# These are added to the container, for example for a Secret with the files that `config` names.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
