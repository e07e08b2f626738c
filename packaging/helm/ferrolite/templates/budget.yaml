{{- include "ferrolite.normalize" . -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "ferrolite.name" . }}
  labels:
    {{- include "ferrolite.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "ferrolite.labels" . | nindent 6 }}
      app.kubernetes.io/component: {{ include "ferrolite.roles" . | splitList " " | first }}
