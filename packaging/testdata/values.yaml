config:
  log.retention.ms: 604800000
  log.segment.bytes: 64MiB
  delete.topic.enable: false
extraListeners:
  - name: EXTERNAL
    port: 9094
    advertised: "{hostIP}:3009{index}"
    service: {type: NodePort, nodePort: "3009{index}", annotations: {example.org/name: "broker-{index}"}}
storage: {size: 1Ti, className: fast}
imagePullSecrets: [{name: registry}]
podAnnotations: {prometheus.io/port: "9644"}
nodeSelector: {disk: ssd}
tolerations: [{key: brokers, operator: Exists}]
affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: zone}]}}
extraEnv: [{name: KARST_BROKER_RACK, value: "rack-$(KARST_NODE_ID)"}]
extraVolumes: [{name: keys, secret: {secretName: keys}}]
extraVolumeMounts: [{name: keys, mountPath: /keys}]
