{{- include "ferrolite.normalize" . }}
{{- range $role := include "ferrolite.roles" . | splitList " " }}
{{- $name := print (include "ferrolite.name" $) (ternary "-read" "" (eq $role "reader")) }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels:
    {{- include "ferrolite.labels" $ | nindent 4 }}
  {{- with $.Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $.Values.service.type }}
  {{- with $.Values.service.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  selector:
    {{- include "ferrolite.labels" $ | nindent 4 }}
    app.kubernetes.io/component: {{ $role }}
  ports:
    - {name: api, port: {{ int $.Values.service.port }}, targetPort: api}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-headless
  labels:
    {{- include "ferrolite.labels" $ | nindent 4 }}
spec:
  clusterIP: None
  # Nodes must find each other before they can be ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "ferrolite.labels" $ | nindent 4 }}
    app.kubernetes.io/component: {{ $role }}
  ports:
    - {name: api, port: 4001}
    {{- if ne $role "edge" }}
    - {name: raft, port: 4002}
    {{- end }}
{{- end }}
