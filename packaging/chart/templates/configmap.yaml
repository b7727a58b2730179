apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "karst.name" . }}
  labels: {{ include "karst.labels" . }}
data:
  server.properties: |
    {{- include "karst.properties" . | trim | nindent 4 }}
