{{- include "karst.completeValues" . }}
{{- $secret := include "karst.configIsSecret" . -}}
apiVersion: v1
kind: {{ if $secret }}Secret{{ else }}ConfigMap{{ end }}
metadata:
  name: {{ include "karst.name" . }}{{ if $secret }}-config{{ end }}
  labels: {{ include "karst.labels" . }}
{{ if $secret }}stringData{{ else }}data{{ end }}:
  server.properties: |
    {{- include "karst.properties" . | trim | nindent 4 }}
