# Number of brokers. A broker's id is its pod's index. Run `kctl cluster decommission ID` before lowering it.
replicas: 3

image:
  repository: karst/karst
  tag: "" # default: the chart's appVersion
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Broker settings by their names in server.properties, for example `num.partitions: 6`.
config: {}

# Listeners besides PLAINTEXT on port 9092. {index} is the pod's index, {hostIP} the address of its node.
extraListeners: []
#  - name: EXTERNAL
#    port: 9094
#    advertised: "{hostIP}:3009{index}"
#    service: # optional: one Service for each broker
#      type: NodePort
#      nodePort: "3009{index}"
#      annotations: {}

storage:
  persistent: true # false: an emptyDir, which is lost with the pod
  size: 20Gi
  className: "" # default: the cluster's default class

# A stopping pod waits this long for all replicas to be in sync. It then has 60 s to hand over and to close its logs.
drainTimeoutSeconds: 120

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
