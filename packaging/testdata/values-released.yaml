# The defaults of the chart as it was first released.
replicas: 3
image:
  repository: karst/karst
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []
config: {}
extraListeners: []
storage:
  persistent: true
  size: 20Gi
  className: ""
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
affinity: {}
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
