# Generated from the Helm chart by render.sh. See docs/kubernetes.md.
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ferrolite
  labels:
    app.kubernetes.io/name: ferrolite
    app.kubernetes.io/instance: "ferrolite"
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: ferrolite
      app.kubernetes.io/instance: "ferrolite"
      app.kubernetes.io/component: voter
---
# Only a new cluster needs the number of voters. Inside the pods' spec, a change would restart them.
apiVersion: v1
kind: ConfigMap
metadata:
  name: ferrolite-bootstrap
  labels:
    app.kubernetes.io/name: ferrolite
    app.kubernetes.io/instance: "ferrolite"
data:
  replicas: "3"
---
apiVersion: v1
kind: Service
metadata:
  name: ferrolite
  labels:
    app.kubernetes.io/name: ferrolite
    app.kubernetes.io/instance: "ferrolite"
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: ferrolite
    app.kubernetes.io/instance: "ferrolite"
    app.kubernetes.io/component: voter
  ports:
    - {name: api, port: 4001, targetPort: api}
---
apiVersion: v1
kind: Service
metadata:
  name: ferrolite-headless
  labels:
    app.kubernetes.io/name: ferrolite
    app.kubernetes.io/instance: "ferrolite"
spec:
  clusterIP: None
  # Nodes must find each other before they can be ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: ferrolite
    app.kubernetes.io/instance: "ferrolite"
    app.kubernetes.io/component: voter
  ports:
    - {name: api, port: 4001}
    - {name: raft, port: 4002}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ferrolite
  labels:
    app.kubernetes.io/name: ferrolite
    app.kubernetes.io/instance: "ferrolite"
spec:
  replicas: 3
  serviceName: ferrolite-headless
  # No pod is ready before a quorum runs.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  updateStrategy:
    rollingUpdate:
      partition: 0
    type: RollingUpdate
  selector:
    matchLabels:
      app.kubernetes.io/name: ferrolite
      app.kubernetes.io/instance: "ferrolite"
      app.kubernetes.io/component: voter
  template:
    metadata:
      labels:
        app.kubernetes.io/name: ferrolite
        app.kubernetes.io/instance: "ferrolite"
        app.kubernetes.io/component: voter
      annotations:
        checksum/pod: b10c116b8c8749e1ea88072afb5f5dd37d9ed195738c10f36af90963ba9c6b00
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 65
      securityContext:
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 1000
        runAsNonRoot: true
        runAsUser: 1000
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: ferrolite
                    app.kubernetes.io/instance: "ferrolite"
                    app.kubernetes.io/component: voter
      containers:
        - name: ferrolite
          image: "ferrolite:latest"
          imagePullPolicy: IfNotPresent
          args:
            - -node-id=$(POD_NAME)
            - -http-adv-addr=$(POD_NAME).ferrolite-headless.$(POD_NAMESPACE).svc.cluster.local:4001
            - -raft-adv-addr=$(POD_NAME).ferrolite-headless.$(POD_NAMESPACE).svc.cluster.local:4002
            - -cluster-key=/etc/ferrolite/cluster.key
            - -disco-mode=dns
            - '-disco-config={"name":"ferrolite-headless.$(POD_NAMESPACE).svc.cluster.local"}'
            - -raft-reap-read-only-node-timeout=24h
            - -http-shutdown-delay=5s
            - -bootstrap-expect=$(BOOTSTRAP_EXPECT)
            - -auth=/etc/ferrolite/users.json
            - "-join-as=node"
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: BOOTSTRAP_EXPECT
              valueFrom: {configMapKeyRef: {name: ferrolite-bootstrap, key: replicas}}
          resources:
            requests:
              cpu: 100m
              memory: 128Mi
          ports:
            - {name: api, containerPort: 4001}
            - {name: raft, containerPort: 4002}
          readinessProbe:
            httpGet:
              path: /readyz?sync&timeout=4s
              port: api
              scheme: HTTP
            periodSeconds: 5
            timeoutSeconds: 5
          livenessProbe:
            failureThreshold: 6
            httpGet:
              path: /readyz?noleader
              port: api
              scheme: HTTP
            timeoutSeconds: 5
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /rqlite/file}
            - {name: secrets, mountPath: /etc/ferrolite, readOnly: true}
      volumes:
        - name: secrets
          projected:
            defaultMode: 288 # 0440
            sources:
              - secret:
                  name: "ferrolite-key"
                  items: [{key: cluster.key, path: cluster.key}]
              - secret:
                  name: "ferrolite-users"
                  items: [{key: users.json, path: users.json}]
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: "10Gi"
