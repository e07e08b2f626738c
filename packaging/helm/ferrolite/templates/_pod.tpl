{{/* The spec of a pod. The argument has Values, Release, its role and the name of its StatefulSet. */}}
{{- define "ferrolite.pod" }}
{{- $role := .role }}
{{- $name := .name }}
{{- $votes := eq $role "voter" }}
{{- $reads := eq $role "reader" }}
{{- $secrets := include "ferrolite.secrets" . | fromJson }}
{{- $cluster := include "ferrolite.name" . }}
{{- $domain := print "$(POD_NAMESPACE).svc." .Values.clusterDomain }}
{{- $scheme := ternary "HTTPS" "HTTP" (hasKey $secrets "tls.crt") }}
{{- $follows := not (empty .Values.follow.urls) }}
{{- /* With `sync`, a rolling update waits until the node has caught up. A restart does not help a node that has no leader. */}}
{{- $ready := dict "httpGet" (dict "path" "/readyz?sync&timeout=4s" "port" "api" "scheme" $scheme) "periodSeconds" 5 "timeoutSeconds" 5 }}
{{- $alive := dict "httpGet" (dict "path" "/readyz?noleader" "port" "api" "scheme" $scheme) "timeoutSeconds" 5 "failureThreshold" 6 }}
{{- /* A read replica that has caught up stays ready without a leader. */}}
{{- if $reads }}{{ $_ := set $ready.httpGet "path" "/readyz?sync&timeout=4s&level=none" }}{{ end }}
{{- /* An edge replica serves without its source, and its first snapshot may take long. */}}
{{- if $follows }}{{ $_ := set $ready.httpGet "path" "/readyz" }}{{ $_ = set $alive.httpGet "path" "/version" }}{{ end }}
{{- /* With --reuse-values, the values of an older chart lack the key. */}}
{{- $delay := ternary .Values.shutdownDelaySeconds 5 (hasKey .Values "shutdownDelaySeconds") | int }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ add $delay 60 }}
      securityContext:
        {{- toYaml $.Values.podSecurityContext | nindent 8 }}
      {{- range $key, $value := pick $.Values "imagePullSecrets" "serviceAccountName" "nodeSelector" "tolerations" "affinity" }}
      {{- if $value }}{{ dict $key $value | toYaml | nindent 6 }}{{ end }}
      {{- end }}
      {{- if not $.Values.affinity }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- include "ferrolite.labels" $ | nindent 20 }}
                    app.kubernetes.io/component: {{ $role }}
      {{- end }}
      containers:
        - name: ferrolite
          image: "{{ $.Values.image.repository }}:{{ $.Values.image.tag }}"
          imagePullPolicy: {{ $.Values.image.pullPolicy }}
          args:
            - -node-id=$(POD_NAME)
            - -http-adv-addr=$(POD_NAME).{{ $name }}-headless.{{ $domain }}:4001
            {{- if $follows }}
            - {{ join "," $.Values.follow.urls | print "-follow=" | quote }}
            {{- if hasKey $secrets "follow.secret" }}
            - -follow-credentials=/etc/ferrolite/follow.secret
            {{- end }}
            {{- else }}
            - -raft-adv-addr=$(POD_NAME).{{ $name }}-headless.{{ $domain }}:4002
            - -cluster-key=/etc/ferrolite/cluster.key
            - -disco-mode=dns
            - '-disco-config={"name":"{{ $cluster }}-headless.{{ $domain }}"}'
            - -raft-reap-read-only-node-timeout=24h
            {{- end }}
            {{- if $delay }}
            - -http-shutdown-delay={{ $delay }}s
            {{- end }}
            {{- if $votes }}
            - -bootstrap-expect=$(BOOTSTRAP_EXPECT)
            {{- if hasKey $secrets "backup.json" }}
            - -auto-backup=/etc/ferrolite/backup.json
            {{- end }}
            {{- if hasKey $secrets "restore.json" }}
            - -auto-restore=/etc/ferrolite/restore.json
            {{- end }}
            {{- else if $reads }}
            - -raft-non-voter
            - -raft-cluster-remove-shutdown
            {{- end }}
            {{- if hasKey $secrets "users.json" }}
            - -auth=/etc/ferrolite/users.json
            {{- if not $follows }}
            {{- $joinAs := ternary "node" $.Values.auth.joinAs (eq (get $secrets "users.json") (print $cluster "-generated")) }}
            - {{ required "with users, auth.joinAs must name the one as whom nodes join" $joinAs | print "-join-as=" | quote }}
            {{- end }}
            {{- end }}
            {{- if hasKey $secrets "tls.crt" }}
            - -http-cert=/etc/ferrolite/tls.crt
            - -http-key=/etc/ferrolite/tls.key
            {{- end }}
            {{- range concat $.Values.extraArgs (ternary $.Values.extraVoterArgs list $votes) }}
            - {{ include "ferrolite.text" . | quote }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            {{- if $votes }}
            - name: BOOTSTRAP_EXPECT
              valueFrom: {configMapKeyRef: {name: {{ $name }}-bootstrap, key: replicas}}
            {{- end }}
            {{- /* An older image ignores the variable, but would refuse the flag. */}}
            {{- if $.Values.trustNetwork }}
            - {name: FERROLITE_TRUST_NETWORK, value: "true"}
            {{- end }}
            {{- with $.Values.env }}{{ toYaml . | nindent 12 }}{{ end }}
          {{- range $key, $value := pick $.Values "envFrom" "resources" }}
          {{- if $value }}{{ dict $key $value | toYaml | nindent 10 }}{{ end }}
          {{- end }}
          ports:
            - {name: api, containerPort: 4001}
            {{- if not $follows }}
            - {name: raft, containerPort: 4002}
            {{- end }}
          readinessProbe:
            {{- include "ferrolite.probe" (list $ready $.Values.readinessProbe) | nindent 12 }}
          livenessProbe:
            {{- include "ferrolite.probe" (list $alive $.Values.livenessProbe) | nindent 12 }}
          {{- with $.Values.startupProbe }}
          startupProbe:
            {{- include "ferrolite.probe" (list $alive .) | nindent 12 }}
          {{- end }}
          {{- if not $delay }}
          # Time for the service to stop sending requests here.
          lifecycle:
            preStop:
              exec: {command: [sleep, "3"]}
          {{- end }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /rqlite/file}
            - {name: secrets, mountPath: /etc/ferrolite, readOnly: true}
            {{- with $.Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - name: secrets
          projected:
            defaultMode: 288 # 0440
            sources:{{ if not $secrets }} []{{ end }}
              {{- range $file, $secret := ternary $secrets (omit $secrets "backup.json" "restore.json") $votes }}
              - secret:
                  name: {{ quote $secret }}
                  items: [{key: {{ $file }}, path: {{ $file }}}]
              {{- end }}
        {{- with $.Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
  {{- if $reads }}
        - name: data
          emptyDir: {}
  {{- end }}
{{- end }}
