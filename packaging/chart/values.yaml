# Number of brokers. A broker's id is its pod's index. Lowering it is refused until
# `kctl cluster decommission ID` has removed the brokers that would stop.
replicas: 3

image:
  repository: karst/karst
  tag: "" # default: the chart's appVersion
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Zones are the values of the nodes' label topology.kubernetes.io/zone.
zones:
  rack: true # a broker's rack is its zone, unless you set broker.rack yourself
  # Before Kubernetes 1.35: an image with sh, sed and curl, such as the -compat image, which reads
  # the zone from the node. The chart then creates a ClusterRole that may get nodes.
  lookupImage: ""
  spread: ScheduleAnyway # DoNotSchedule: a pod waits rather than make the zones uneven; "": off

# Objects for the Prometheus Operator.
monitoring:
  podMonitor: false
  rules: false # a PrometheusRule with the rules of `kctl metrics rules`, for the PodMonitor's job
  labels: {} # by which your Prometheus selects both
  endpoint: {} # more fields of the PodMonitor's endpoint, such as interval, basicAuth or tlsConfig

# Broker settings by their names in server.properties, for example `num.partitions: 6`. If one of them
# is a secret, the chart keeps the file in a Secret and not in a ConfigMap.
config: {}
# Broker settings whose values stand in existing Secrets.
secretConfig: {}
#  ssl.keystore.password: {name: stores, key: password}
#  karst.notify.url: {name: karst-notify, key: url}

# The listener on port 9092. It is named after its protocol.
listener:
  protocol: PLAINTEXT # or SSL, SASL_SSL, SASL_PLAINTEXT
  clientAuth: "" # none, requested or required: whether clients show a certificate

# More listeners. {index} is the pod's index, {hostIP} the address of its node.
extraListeners: []
#  - name: EXTERNAL
#    port: 9094
#    advertised: "{hostIP}:3009{index}"
#    protocol: SASL_SSL # default: the name if that is a protocol, else listener.protocol
#    clientAuth: required
#    from: [{ipBlock: {cidr: 192.0.2.0/24}}] # with networkPolicy; default: anybody if it has a service
#    service: # optional: one Service for each broker
#      type: NodePort
#      nodePort: "3009{index}"
#      annotations: {}

# Ports of the Service NAME-api. They have the logins and the permissions of the listeners.
api:
  registry: true # the schema registry, on 8081; it is off if an extra listener has that port
  rest: false # records over HTTP, on 8082

# Certificates of the listeners and of the HTTP ports. Set existingSecret or certManager.
# To give one listener its own certificate, mount it with extraVolumes and extraVolumeMounts, and
# set listener.name.NAME.ssl.keystore.location in config.
tls:
  existingSecret: "" # with {index} in the name, one Secret for each pod
  # The Secret's keys. For a PKCS12 or JKS store, name it as cert and set key to "".
  # If one Secret holds a certificate for each pod, put {index} into these names.
  keys: {cert: tls.crt, key: tls.key, ca: ca.crt}
  certManager: false # true: a Certificate for each pod
  issuerRef: {} # default: an authority that the chart creates
  extraNames: [] # more host names or addresses in these Certificates; {index} is replaced
  https: true # false: the ports 9644, 8081 and 8082 stay plain HTTP

# Certificates of the cluster port, in PEM. Whoever has a server certificate of their authority has the
# permissions of a broker, so use that authority for nothing else.
clusterTLS:
  existingSecret: ""
  keys: {cert: tls.crt, key: tls.key, ca: ca.crt}
  certManager: false
  issuerRef: {}

# The key that encrypts and authenticates gossip: 32 random bytes in base64.
gossipKey: {existingSecret: "", key: gossip.key}

# The key that seals the passwords of mirrors in the metadata log: 32 random bytes in base64.
mirrorKey: {existingSecret: "", key: mirror.key}

# The object store for tiering and backups.
store:
  url: "" # s3://BUCKET/PREFIX, or file:///DIRECTORY with existingClaim
  endpoint: "" # default: Amazon S3
  region: ""
  # The bucket's keys. Or set role to true, and give serviceAccountName or the nodes a role.
  credentials: {existingSecret: "", accessKey: access.key, secretKey: secret.key}
  role: false
  ca: {existingSecret: "", key: ca.crt} # the authority of a private endpoint
  # Keys that encrypt the objects: 32 random bytes in base64, one a line. Keep a copy outside the cluster.
  key: {existingSecret: "", key: store.key}
  existingClaim: "" # a ReadWriteMany volume, which is mounted at the directory

# Continuous backups of all topics to the object store.
backup:
  enabled: false
  interval: "" # default: 15m
  retention: "" # default: 7d

# The first user, with ACLs that allow everything. kctl in the pods logs in as this user.
admin: {user: admin, existingSecret: "", key: password}

# Another login for kctl in the pods, which the hooks use: a Secret with client.properties. All its
# files are in /run/kctl. The user needs Describe on the cluster.
kctl: {existingSecret: ""}

# The cluster and gossip ports admit only brokers. The lists hold peers of a NetworkPolicy.
networkPolicy:
  enabled: false
  clients: [{podSelector: {}}] # who reaches the listeners and api; default: the namespace
  http: [] # who reaches the console and /metrics

# With args, all brokers stop, and a Job runs that kctl command on the volume of one of them.
maintenance:
  broker: 0
  args: [] # for example [cluster, recover, --data, /data, --dry-run]
  image: "" # default: the brokers' image

storage:
  persistent: true # false: an emptyDir, which is lost with the pod
  size: 20Gi # docs/kubernetes.md has the steps to raise it
  className: "" # default: the cluster's default class

# A stopping pod waits this long for all replicas to be in sync. It then has 60 s to hand over and to close its logs.
# At an uninstall or with maintenance.args, the pods do not wait. They learn that through DNS, so
# cached answers can delay their stop by 30 s.
drainTimeoutSeconds: 120

serviceAccountName: "" # an existing one; default: that of the namespace
clusterDomain: cluster.local
resources:
  requests: {cpu: 250m, memory: 512Mi}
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
affinity: {} # default: brokers prefer different nodes
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
