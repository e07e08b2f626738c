{{/* Short enough for the suffixes that this chart and a StatefulSet add. */}}
{{- define "ferrolite.name" -}}
{{- ternary .Release.Name (printf "%s-ferrolite" .Release.Name) (contains "ferrolite" .Release.Name) | trunc 47 | trimSuffix "-" -}}
{{- end }}

{{- define "ferrolite.labels" -}}
app.kubernetes.io/name: ferrolite
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* The files of the chart's own Secret, as a JSON object. */}}
{{- define "ferrolite.files" -}}
{{- $files := dict -}}
{{- with .Values.clusterKey.value }}{{ $_ := set $files "cluster.key" . }}{{ end -}}
{{- with .Values.backup.config }}{{ $_ := set $files "backup.json" (toJson .) }}{{ end -}}
{{- with .Values.restore.config }}{{ $_ := set $files "restore.json" (toJson .) }}{{ end -}}
{{- with .Values.auth.users -}}
  {{- $users := list -}}
  {{- $public := list "ready" -}}
  {{- range . -}}
    {{- if eq .username "*" }}{{ $public = concat $public .perms | uniq }}{{ else }}{{ $users = append $users . }}{{ end -}}
  {{- end -}}
  {{- $_ := set $files "users.json" (append $users (dict "username" "*" "perms" $public) | toJson) -}}
{{- end -}}
{{- toJson $files -}}
{{- end }}

{{/* The name of the Secret for each file in /etc/ferrolite, as a JSON object. */}}
{{- define "ferrolite.secrets" -}}
{{- $own := include "ferrolite.files" . | fromJson -}}
{{- $secrets := dict -}}
{{- $sections := dict "cluster.key" "clusterKey" "users.json" "auth" "backup.json" "backup" "restore.json" "restore" "tls.crt" "tls" "tls.key" "tls" -}}
{{- range $file, $section := $sections -}}
  {{- $existing := (get $.Values $section).existingSecret -}}
  {{- if and $existing (hasKey $own $file) -}}
    {{- fail (printf "%s has both content and an existingSecret: set only one" $section) -}}
  {{- else if or $existing (hasKey $own $file) -}}
    {{- $_ := set $secrets $file (default (include "ferrolite.name" $) $existing) -}}
  {{- end -}}
{{- end -}}
{{- if not (hasKey $secrets "cluster.key") -}}
  {{- fail "the nodes need a key: run `ferrolite key > cluster.key` and pass --set-file clusterKey.value=cluster.key, or set clusterKey.existingSecret" -}}
{{- end -}}
{{- toJson $secrets -}}
{{- end }}

{{- define "ferrolite.roles" -}}
voter{{ if int .Values.readReplicas }} reader{{ end }}
{{- end }}
