# SASL_SSL only, ACLs, TLS between the brokers and HTTPS, with certificates from cert-manager.
# Create the Secret "karst-keys" first; docs/kubernetes.md has the command.
listener: {protocol: SASL_SSL}
tls: {certManager: true}
clusterTLS: {certManager: true}
gossipKey: {existingSecret: karst-keys}
admin: {existingSecret: karst-keys}
networkPolicy: {enabled: true}
config:
  authorizer.class.name: karst
