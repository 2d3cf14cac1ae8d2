# The nodes discover each other through Redis and connect to each other on pod port 3000.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: weir
spec:
  replicas: 3
  strategy:
    # Start a new node before an old one releases its sessions.
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  selector:
    matchLabels: {app: weir}
  template:
    metadata:
      labels: {app: weir}
    spec:
      # Long enough for the preStop delay, --drain-timeout and the final writes to Redis.
      terminationGracePeriodSeconds: 60
      # Service links would inject WEIR_* variables, the prefix that weir uses for its own settings.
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
          # A node restores its sessions before it starts responding.
          startupProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 1
            failureThreshold: 120
          readinessProbe:
            httpGet: {path: /health, port: http}
            periodSeconds: 5
            timeoutSeconds: 3
          livenessProbe:
            httpGet: {path: /livez, port: http}
            timeoutSeconds: 5
          lifecycle:
            # Give the Service time to stop routing to this pod before draining starts.
            preStop:
              sleep: {seconds: 5}
          resources:
            requests: {cpu: 500m, memory: 2Gi}
            # Must cover --max-memory, twice --max-body-memory, and open streams.
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
