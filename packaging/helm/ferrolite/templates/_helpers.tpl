{{/* Short enough for the suffixes that this chart and a StatefulSet add. */}}
{{- define "ferrolite.name" -}}
{{- ternary .Release.Name (printf "%s-ferrolite" .Release.Name) (contains "ferrolite" .Release.Name) | trunc 47 | trimSuffix "-" -}}
{{- end }}

{{- define "ferrolite.labels" -}}
app.kubernetes.io/name: ferrolite
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* A value as text. Helm reads the numbers of a values file as floats, and prints large ones with an exponent. */}}
{{- define "ferrolite.text" -}}
{{- if not (kindIs "float64" .) -}}
  {{- if not (kindIs "invalid" .) }}{{ . }}{{ end -}}
{{- else if and (eq . (floor .)) (lt (maxf . (mulf . -1)) 9e15) -}}
  {{- printf "%.0f" . -}}
{{- else -}}
  {{- fail "a value that must be text is a number whose digits YAML does not keep, such as 1.10: put it in quotes" -}}
{{- end -}}
{{- end }}

{{/* Turns numbers into text, in place. The arguments: a map, then the keys; without keys, all. */}}
{{- define "ferrolite.textIn" -}}
{{- $map := first . | default dict -}}
{{- range $key := rest . | default (keys $map) -}}
  {{- $value := get $map $key -}}
  {{- if has (kindOf $value) (list "float64" "int64") }}{{ $_ := set $map $key (include "ferrolite.text" $value) }}{{ end -}}
{{- end -}}
{{- end }}

{{/* Does that wherever Kubernetes or the node needs text. Each template calls it first. */}}
{{- define "ferrolite.normalize" -}}
{{- with .Values -}}
  {{- /* With --reuse-values, the values of an older chart lack the key. */ -}}
  {{- $_ := set . "follow" (.follow | default dict) -}}
  {{- range list .image .follow .clusterKey .auth .tls .backup .restore .persistence (get (.backup.config | default dict) "sub") (get (.restore.config | default dict) "sub") -}}
    {{- include "ferrolite.textIn" (list .) -}}
  {{- end -}}
  {{- range $map := list .podAnnotations .nodeSelector .service.annotations -}}
    {{- range $key, $value := $map }}{{ $_ := set $map $key (include "ferrolite.text" $value) }}{{ end -}}
  {{- end -}}
  {{- include "ferrolite.textIn" (list . "serviceAccountName" "clusterDomain") -}}
  {{- range list .env .tolerations .imagePullSecrets .extraVolumes .extraVolumeMounts -}}
    {{- range . }}{{ include "ferrolite.textIn" (list . "name" "key" "value" "subPath") }}{{ end -}}
  {{- end -}}
  {{- range .auth.users -}}
    {{- include "ferrolite.textIn" (list . "username" "password" "role") -}}
    {{- if kindIs "slice" .roles -}}
      {{- $roles := list -}}
      {{- range .roles }}{{ $roles = append $roles (include "ferrolite.text" .) }}{{ end -}}
      {{- $_ := set . "roles" $roles -}}
    {{- end -}}
  {{- end -}}
  {{- range .env -}}
    {{- if kindIs "bool" .value }}{{ $_ := set . "value" (toString .value) }}{{ end -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{/* A probe: the first argument, with the settings of the second over it. */}}
{{- define "ferrolite.probe" -}}
{{- $own := last . | default dict -}}
{{- $probe := mergeOverwrite (deepCopy (first .)) $own -}}
{{- if or $own.exec $own.tcpSocket $own.grpc }}{{ $_ := unset $probe "httpGet" }}{{ end -}}
{{- toYaml $probe -}}
{{- end }}

{{/*
The update strategies with which to apply the StatefulSet `name`, in turn, as a JSON array. There is almost always one.

Kubernetes adds `rollingUpdate` by itself, and refuses it beside OnDelete. A patch removes it with null. Server-side apply, which Helm 4 uses,
removes only what it has set before and now leaves out, so the chart always sets it. Where an older chart has not, a first step does,
and stops no pod.
*/}}
{{- define "ferrolite.strategies" -}}
{{- $own := .Values.updateStrategy | default dict -}}
{{- $steps := list -}}
{{- if eq (toString $own.type) "OnDelete" -}}
  {{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace .name -}}
  {{- $applied := dict -}}
  {{- range dig "metadata" "managedFields" list $installed -}}
    {{- $fields := dig "fieldsV1" "f:spec" dict . -}}
    {{- if and (eq .operation "Apply") (hasKey $fields "f:serviceName") }}{{ $applied = $fields }}{{ end -}}
  {{- end -}}
  {{- if and $applied (dig "spec" "updateStrategy" "rollingUpdate" "" $installed) (not (dig "f:updateStrategy" "f:rollingUpdate" "" $applied)) -}}
    {{- $steps = list (dict "type" "RollingUpdate" "rollingUpdate" (dict "partition" 999999)) -}}
  {{- end -}}
  {{- $steps = append $steps (ternary (dict "type" "OnDelete" "rollingUpdate" nil) (dict "type" "OnDelete") (empty $applied)) -}}
{{- else -}}
  {{- $steps = list (dict "type" "RollingUpdate" "rollingUpdate" (merge (dict) ($own.rollingUpdate | default dict) (dict "partition" 0))) -}}
{{- end -}}
{{- toJson $steps -}}
{{- end }}

{{/*
A rolling update replaces the outdated pods from the highest number down, and waits for each pod that it passes.
So when it first stops a ready voter, only those with a lower number can still be down.
*/}}
{{- define "ferrolite.guardQuorum" -}}
{{- $name := include "ferrolite.name" . -}}
{{- $strategy := .Values.updateStrategy | default dict -}}
{{- if and .Release.IsUpgrade (not .Values.allowDegradedUpgrade) (ne $strategy.type "OnDelete") -}}
  {{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
    {{- $voters := int $.Values.replicas -}}
    {{- $running := min .spec.replicas $voters | int -}}
    {{- $down := list -}}
    {{- $stillDown := list -}}
    {{- range $number := until $running -}}
      {{- $pod := lookup "v1" "Pod" $.Release.Namespace (print $name "-" $number) -}}
      {{- $isReady := false -}}
      {{- range dig "status" "conditions" list $pod }}{{ if eq .type "Ready" }}{{ $isReady = eq .status "True" }}{{ end }}{{ end -}}
      {{- if or (not $isReady) (dig "metadata" "deletionTimestamp" "" $pod) -}}
        {{- $down = append $down (print $name "-" $number) -}}
      {{- else if ge $number (int ($strategy.rollingUpdate | default dict).partition) -}}
        {{- /* `kubectl set image` leaves the checksum as it is. */ -}}
        {{- $hasImage := contains (print $.Values.image.repository ":" $.Values.image.tag "\"") (toJson $pod.spec.containers) -}}
        {{- if not (and $hasImage (eq $.checksum (dig "metadata" "annotations" "checksum/pod" "" $pod))) }}{{ $stillDown = $down }}{{ end -}}
      {{- end -}}
    {{- end -}}
    {{- /* If the quorum is lost already, the upgrade may be the repair. */ -}}
    {{- if and $stillDown (lt (mul 2 (len $down)) $running) (ge (mul 2 (add1 (len $stillDown))) $voters) -}}
      {{- fail (printf "this upgrade would stop another voter while %s is not ready, which loses the quorum. Repair that first. Or set updateStrategy.type=OnDelete, delete the pods that are not ready, and then one more each time that all are ready. Or set allowDegradedUpgrade=true, and accept the outage" (join " and " $stillDown)) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{/* The file of -auth for a list of entries. The only change is that everybody may ask /readyz. Its keys can be in any case. */}}
{{- define "ferrolite.users" -}}
{{- $entries := deepCopy . -}}
{{- $hasEverybody := false -}}
{{- range $entry := $entries -}}
  {{- $spelt := dict "username" "username" "perms" "perms" -}}
  {{- range keys $entry }}{{ $_ := set $spelt (lower .) . }}{{ end -}}
  {{- if eq (get $entry $spelt.username | toString) "*" -}}
    {{- $hasEverybody = true -}}
    {{- $perms := get $entry $spelt.perms | default list -}}
    {{- if not (kindIs "slice" $perms) }}{{ fail "in auth.users, the perms of the user * must be a list, such as [status]" }}{{ end -}}
    {{- $_ := set $entry $spelt.perms (append $perms "ready" | uniq) -}}
  {{- end -}}
{{- end -}}
{{- ternary $entries (append $entries (dict "username" "*" "perms" (list "ready"))) $hasEverybody | toJson -}}
{{- end }}

{{/* The files of the chart's own Secret, as a JSON object. */}}
{{- define "ferrolite.files" -}}
{{- $files := dict -}}
{{- with .Values.clusterKey.value }}{{ $_ := set $files "cluster.key" . }}{{ end -}}
{{- with .Values.follow.credentials }}{{ $_ := set $files "follow.secret" . }}{{ end -}}
{{- with .Values.backup.config }}{{ $_ := set $files "backup.json" (toJson .) }}{{ end -}}
{{- with .Values.restore.config }}{{ $_ := set $files "restore.json" (toJson .) }}{{ end -}}
{{- with .Values.auth.users }}{{ $_ := set $files "users.json" (include "ferrolite.users" .) }}{{ end -}}
{{- toJson $files -}}
{{- end }}

{{/*
The files that the chart generates, as a JSON object. Each keeps the content that it has in Kubernetes. An installed release gets none unasked:
a new key would split its cluster, and new users would lock its clients out. Only secret.yaml may use the content, which differs in each call.
*/}}
{{- define "ferrolite.generated" -}}
{{- $name := include "ferrolite.name" . -}}
{{- $kept := dig "data" dict (lookup "v1" "Secret" .Release.Namespace (print $name "-generated")) -}}
{{- $isInstalled := or .Release.IsUpgrade (not (empty (lookup "apps/v1" "StatefulSet" .Release.Namespace $name))) -}}
{{- $files := dict -}}
{{- with .Values -}}
  {{- if not (or .follow.urls .clusterKey.value .clusterKey.existingSecret) -}}
    {{- if and $isInstalled (not (hasKey $kept "cluster.key")) -}}
      {{- fail "the nodes need the key that they run with, because a new one would split the cluster: set clusterKey as before, or pass --reuse-values" -}}
    {{- end -}}
    {{- $_ := set $files "cluster.key" (get $kept "cluster.key" | b64dec | default (randBytes 32 | sha256sum)) -}}
  {{- end -}}
  {{- $flags := list .extraArgs .env | toJson | lower | replace "_" "-" -}}
  {{- $hasUsers := or .auth.users .auth.existingSecret (regexMatch `"(--?|ferrolite-)(auth|config|http-ca-cert)["=]` $flags) -}}
  {{- $isOpen := or .trustNetwork (regexMatch `"(--?|ferrolite-)trust-network("|=[t1])` $flags) -}}
  {{- $generates := .auth.generate -}}
  {{- if kindIs "invalid" $generates -}}
    {{- $generates = and (not $hasUsers) (or (hasKey $kept "password") (not (or $isOpen $isInstalled))) -}}
    {{- if not (or $generates $hasUsers $isOpen) -}}
      {{- fail "this release has no users, and its nodes no longer start that way. Set auth.generate=true for a user admin with a new password, which your clients must then send, or set auth.users and auth.joinAs. Or set trustNetwork=true, so that whoever reaches the pods can still read and change all data" -}}
    {{- end -}}
  {{- else if and $generates $hasUsers -}}
    {{- fail "auth.generate cannot be used with users of your own: set only one. To change to your own, set auth.generate=false" -}}
  {{- end -}}
  {{- if $generates -}}
    {{- range $file := list "password" "node-password" -}}
      {{- $_ := set $files $file (get $kept $file | b64dec | default (randAlphaNum 32)) -}}
    {{- end -}}
    {{- $admin := dict "username" "admin" "password" $files.password "perms" (list "all") -}}
    {{- $node := dict "username" "node" "password" (get $files "node-password") "perms" (list "join" "join-read-only" "remove") -}}
    {{- $_ := set $files "users.json" (include "ferrolite.users" (list $admin $node)) -}}
  {{- end -}}
  {{- /* An existingSecret may name this very Secret, which must then lose nothing. */ -}}
  {{- range $section, $entries := dict "clusterKey" (pick $kept "cluster.key") "auth" (omit $kept "cluster.key") -}}
    {{- if eq (toString (get $.Values $section).existingSecret) (print $name "-generated") -}}
      {{- range $file, $text := $entries }}{{ $_ := set $files $file (b64dec $text) }}{{ end -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- toJson $files -}}
{{- end }}

{{/* The name of the Secret for each file in /etc/ferrolite, as a JSON object. */}}
{{- define "ferrolite.secrets" -}}
{{- $own := include "ferrolite.files" . | fromJson -}}
{{- $secrets := dict -}}
{{- range $file, $_ := pick (include "ferrolite.generated" . | fromJson) "cluster.key" "users.json" -}}
  {{- $_ := set $secrets $file (print (include "ferrolite.name" $) "-generated") -}}
{{- end -}}
{{- $sections := dict "cluster.key" "clusterKey" "follow.secret" "follow" "users.json" "auth" "backup.json" "backup" "restore.json" "restore" "tls.crt" "tls" "tls.key" "tls" -}}
{{- range $file, $section := $sections -}}
  {{- $existing := (get $.Values $section).existingSecret -}}
  {{- if and $existing (hasKey $own $file) -}}
    {{- fail (printf "%s has both content and an existingSecret: set only one. --reuse-values keeps the old one, so remove it from the output of `helm get values`, and pass that with -f instead" $section) -}}
  {{- else if or $existing (hasKey $own $file) -}}
    {{- $_ := set $secrets $file (default (include "ferrolite.name" $) $existing) -}}
  {{- end -}}
{{- end -}}
{{- if .Values.follow.urls -}}
  {{- if or (int .Values.readReplicas) (hasKey $secrets "backup.json") (hasKey $secrets "restore.json") .Values.extraVoterArgs -}}
    {{- fail "with follow.urls all pods are edge replicas: readReplicas, backup, restore and extraVoterArgs belong to the cluster that they follow" -}}
  {{- end -}}
  {{- $secrets = omit $secrets "cluster.key" -}}
{{- end -}}
{{- toJson $secrets -}}
{{- end }}

{{- define "ferrolite.roles" -}}
{{ if .Values.follow.urls }}edge{{ else }}voter{{ if int .Values.readReplicas }} reader{{ end }}{{ end }}
{{- end }}
