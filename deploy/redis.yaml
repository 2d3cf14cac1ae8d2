# A single Redis instance stores the sessions and leases of all nodes.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: weir-redis
spec:
  serviceName: weir-redis
  replicas: 1
  selector:
    matchLabels: {app: weir-redis}
  template:
    metadata:
      labels: {app: weir-redis}
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        runAsGroup: 999
        fsGroup: 999
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: redis
          image: redis:7.2-bookworm
          command: [redis-server]
          # Sync every write, so that an update is on disk before weir reports it as durable.
          args: [--requirepass, $(REDISCLI_AUTH), --appendonly, "yes", --appendfsync, always, --save, ""]
          workingDir: /data
          env:
            # redis-cli reads the password from this variable.
            - name: REDISCLI_AUTH
              valueFrom:
                secretKeyRef: {name: weir, key: redis-password}
          ports:
            - {name: redis, containerPort: 6379}
          readinessProbe:
            exec:
              command: [redis-cli, -e, ping]
            periodSeconds: 2
            timeoutSeconds: 2
          resources:
            requests: {cpu: 250m, memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
---
apiVersion: v1
kind: Service
metadata:
  name: weir-redis
spec:
  selector: {app: weir-redis}
  ports:
    - {name: redis, port: 6379, targetPort: redis}
