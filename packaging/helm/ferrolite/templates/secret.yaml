{{- include "ferrolite.normalize" . }}
{{- with include "ferrolite.files" . | fromJson }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "ferrolite.name" $ }}
  labels:
    {{- include "ferrolite.labels" $ | nindent 4 }}
data:
  {{- range $file, $text := . }}
  {{ $file }}: {{ b64enc $text | quote }}
  {{- end }}
{{- end }}
{{- with include "ferrolite.generated" . | fromJson }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "ferrolite.name" $ }}-generated
  labels:
    {{- include "ferrolite.labels" $ | nindent 4 }}
  annotations:
    # It outlasts `helm uninstall`, as the volumes do.
    helm.sh/resource-policy: keep
data:
  {{- range $file, $text := . }}
  {{ $file }}: {{ b64enc $text | quote }}
  {{- end }}
{{- end }}
