{{- include "ferrolite.normalize" . }}
{{- if lt (int .Values.replicas) 1 }}{{ fail "replicas must be a number, at least 1" }}{{ end }}
{{- range $role := include "ferrolite.roles" . | splitList " " }}
{{- $votes := eq $role "voter" }}
{{- $reads := eq $role "reader" }}
{{- $name := print (include "ferrolite.name" $) (ternary "-read" "" $reads) }}
{{- $pod := include "ferrolite.pod" (dict "Values" $.Values "Release" $.Release "role" $role "name" $name) }}
{{- range $strategy := include "ferrolite.strategies" (dict "Values" $.Values "Release" $.Release "name" $name) | fromJsonArray }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels:
    {{- include "ferrolite.labels" $ | nindent 4 }}
spec:
  replicas: {{ ternary $.Values.readReplicas $.Values.replicas $reads | int }}
  serviceName: {{ $name }}-headless
  # No pod is ready before a quorum runs.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  updateStrategy:
    {{- toYaml $strategy | nindent 4 }}
  selector:
    matchLabels:
      {{- include "ferrolite.labels" $ | nindent 6 }}
      app.kubernetes.io/component: {{ $role }}
  template:
    metadata:
      labels:
        {{- include "ferrolite.labels" $ | nindent 8 }}
        app.kubernetes.io/component: {{ $role }}
      {{- $annotations := deepCopy $.Values.podAnnotations }}
      {{- /* Nodes reload keys, users and certificates, but read the backup settings only at the start. */}}
      {{- if and $votes $.Values.backup.config }}
      {{- $_ := set $annotations "checksum/backup" (toJson $.Values.backup.config | sha256sum) }}
      {{- end }}
      {{- if $votes }}
      {{- $checksum := list (fromYaml $pod) $annotations | toJson | sha256sum }}
      {{- $_ := set $annotations "checksum/pod" $checksum }}
      {{- include "ferrolite.guardQuorum" (dict "Values" $.Values "Release" $.Release "checksum" $checksum) }}
      {{- end }}
      {{- with $annotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- $pod }}
  {{- if not $reads }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $.Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ $.Values.persistence.size | quote }}
  {{- end }}
{{- end }}
{{- end }}
