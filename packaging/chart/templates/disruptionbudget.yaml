apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "karst.name" . }}
  labels: {{ include "karst.labels" . }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ include "karst.labels" . }}
