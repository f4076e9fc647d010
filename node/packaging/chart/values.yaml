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

# With a token of `starling cluster invite`, the pods join that mesh, and need only the two tokens among the keys.
invite: ""
# This names a Secret with the key `invite`, in the place of the value above.
existingInvite: ""
# Nodes of other PoPs, as HOST:PORT. With an invite, they replace the peers that the mesh names.
peers: []
# The pods have the addresses of their hosts, where other PoPs can reach them. Without `publicAddresses` they also serve clients
# there, on ports 80, 443 and 53. The hosts then need the sysctl net.ipv4.ip_unprivileged_port_start=53.
hostNetwork: false
# Clients reach the Service at these addresses, and the mesh's DNS answers with them. It needs `node.trusted_proxies` in `config`.
publicAddresses: []

cache:
  # A size, or a share of the container's memory limit.
  memory: 25%
  # A size, or a share of the volume's file system. The default is three quarters of `storage.size`, because pushed content and
  # the logs need room beside it.
  disk: ""

# Kubernetes refuses to change these in an upgrade. To grow a volume, edit its claim, and set `cache.disk`.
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
# This adds TCP and UDP port 53. Set it if the mesh has a zone.
dns: false

# The Service for clients, on port 80.
service:
  type: ClusterIP
  annotations: {}
  # With a LoadBalancer or NodePort, `Local` keeps the clients' addresses.
  externalTrafficPolicy: Local
  loadBalancerIP: ""
  loadBalancerClass: ""
  # Fixed node ports, with the keys http, https and dns. Each holds for TCP and UDP.
  nodePorts: {}
  # With PreferDualStack or RequireDualStack, the pods listen for clients in both families.
  ipFamilyPolicy: ""

# These objects need the Prometheus Operator.
monitoring:
  serviceMonitor: false
  prometheusRule: false
  # Your Prometheus selects both by these labels.
  labels: {}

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
podLabels: {}
priorityClassName: ""
nodeSelector: {}
tolerations: []
affinity: {}
# These are added to the containers, for example for a Secret with the files that `config` names.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
