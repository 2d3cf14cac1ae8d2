# The servers find each other through the Redis. They reach each other at port 3000 of their pods.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: weir
spec:
  replicas: 3
  strategy:
    # A new server is ready before an old one lets go of its sessions.
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  selector:
    matchLabels: {app: weir}
  template:
    metadata:
      labels: {app: weir}
    spec:
      # This covers the pause of preStop, then --drain-timeout, then the last writes to the Redis.
      terminationGracePeriodSeconds: 60
      # Kubernetes would set variables that begin with WEIR_, as the settings of weir do.
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: weir}
      containers:
        - name: weir
          image: weir:0.1.0
          args:
            - serve
            - --durability=sync
            - --drain-timeout=30s
            - --workers=2
            - --max-memory=1GiB
            - --max-body-memory=128MiB
          env:
            - name: WEIR_KEY
              valueFrom:
                secretKeyRef: {name: weir, key: key}
            - name: REDIS_PASSWORD
              valueFrom:
                secretKeyRef: {name: weir, key: redis-password}
            - name: WEIR_STORE
              value: redis://:$(REDIS_PASSWORD)@weir-redis:6379
          ports:
            - {name: http, containerPort: 3000}
          # A server restores its sessions before it answers.
          startupProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 1
            failureThreshold: 120
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 5
            timeoutSeconds: 3
          livenessProbe:
            httpGet: {path: /livez, port: http}
            timeoutSeconds: 5
          lifecycle:
            # The Service stops sending clients here before the drain begins.
            preStop:
              sleep: {seconds: 5}
          resources:
            requests: {cpu: 500m, memory: 2Gi}
            # Leave room for --max-memory, twice --max-body-memory, and the streams.
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
