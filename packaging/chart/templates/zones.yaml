{{- include "karst.completeValues" . }}
{{- if eq (include "karst.rackSource" .) "lookup" }}
{{- $name := include "karst.name" . }}
{{- $role := printf "%s:%s:zone" .Release.Namespace $name -}}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ quote $role }}
  labels: {{ include "karst.labels" . }}
rules:
  - {apiGroups: [""], resources: [nodes], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ quote $role }}
  labels: {{ include "karst.labels" . }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ quote $role }}}
subjects:
  - kind: ServiceAccount
    name: {{ .Values.serviceAccountName | default $name | quote }}
    namespace: {{ quote .Release.Namespace }}
{{- if not .Values.serviceAccountName }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: {{ include "karst.labels" . }}
{{- end }}
{{- end }}
