apiVersion: v1
kind: ConfigMap
metadata:
  name: distributed-sublinear-solver-workflow
  labels:
    app.kubernetes.io/instance: distributed-sublinear-solver
data:
  workflow.yaml: |
    apiVersion: flow-nexus.ruv.io/v1
    kind: SolverWorkflow
    metadata:
      name: distributed-sublinear-solver
      description: "Distributed matrix solving with real-time streaming"
    spec:
      topology: mesh
      agents:
        - name: primary-solver
          type: solver
          replicas: 3
          resources:
            cpu: "2000m"
            memory: "4Gi"
          wasm: true
        - name: verifier
          type: verifier
          replicas: 2
          resources:
            cpu: "500m"
            memory: "1Gi"
        - name: cost-aggregator
          type: coordinator
          replicas: 1
          resources:
            cpu: "1000m"
            memory: "2Gi"
      streaming:
        protocol: ndjson
        compression: gzip
        heartbeat_interval: 15s
        max_session_duration: 1h
      verification:
        enabled: true
        interval: 100
        probe_count: 10
        tolerance: 1e-8
        auto_correction: true
      swarm:
        cost_propagation: true
        consensus_mechanism: byzantine
        fault_tolerance: 0.33
        network_partition_handling: true
      monitoring:
        metrics_endpoint: "/metrics"
        health_check: "/health"
        log_level: "info"
        tracing: true
      authentication:
        type: bearer_token
        flow_nexus_integration: true
      rate_limiting:
        requests_per_hour: 10000
        concurrent_sessions: 100
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: distributed-sublinear-solver-prometheus
  labels:
    app.kubernetes.io/instance: distributed-sublinear-solver
data:
  weir.yml: |
    scrape_configs:
    - job_name: weir
      scrape_interval: 15s
      metrics_path: /metrics
      dns_sd_configs:
      - names:
        - distributed-sublinear-solver-nodes
        type: A
        port: 3000
      authorization:
        credentials_file: /etc/prometheus/secrets/distributed-sublinear-solver-metrics/key
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: distributed-sublinear-solver-redis
  labels:
    app.kubernetes.io/instance: distributed-sublinear-solver
spec:
  replicas: 1
  serviceName: distributed-sublinear-solver-redis
  selector:
    matchLabels:
      app.kubernetes.io/name: redis
      app.kubernetes.io/instance: distributed-sublinear-solver
  template:
    metadata:
      labels:
        app.kubernetes.io/name: redis
        app.kubernetes.io/instance: distributed-sublinear-solver
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        runAsGroup: 999
        fsGroup: 999
        seccompProfile:
          type: RuntimeDefault
      containers:
      - name: redis
        image: redis:7.2-bookworm
        command:
        - sh
        - -c
        - |
          exec redis-server - "$@" <<END
          requirepass "$REDISCLI_AUTH"
          END
        - sh
        args:
        - --appendonly
        - "yes"
        - --appendfsync
        - always
        - --save
        - ""
        - --maxmemory
        - 1gb
        - --maxmemory-policy
        - noeviction
        workingDir: /data
        env:
        - name: REDISCLI_AUTH
          valueFrom:
            secretKeyRef:
              name: distributed-sublinear-solver-redis
              key: password
        ports:
        - name: redis
          containerPort: 6379
        readinessProbe:
          exec:
            command:
            - redis-cli
            - -e
            - ping
          periodSeconds: 2
          timeoutSeconds: 2
        resources:
          requests:
            cpu: 250m
            memory: 2Gi
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop:
            - ALL
        volumeMounts:
        - name: data
          mountPath: /data
  volumeClaimTemplates:
  - metadata:
      name: data
    spec:
      accessModes:
      - ReadWriteOnce
      resources:
        requests:
          storage: 10Gi
---
apiVersion: v1
kind: Service
metadata:
  name: distributed-sublinear-solver-redis
  labels:
    app.kubernetes.io/instance: distributed-sublinear-solver
spec:
  selector:
    app.kubernetes.io/name: redis
    app.kubernetes.io/instance: distributed-sublinear-solver
  ports:
  - name: redis
    port: 6379
    targetPort: redis
---
apiVersion: v1
kind: Service
metadata:
  name: distributed-sublinear-solver
  labels:
    app.kubernetes.io/instance: distributed-sublinear-solver
  annotations:
    kubernetes.io/description: Distributed matrix solving with real-time streaming
spec:
  selector:
    app.kubernetes.io/name: weir
    app.kubernetes.io/instance: distributed-sublinear-solver
  ports:
  - name: http
    port: 3000
    targetPort: http
---
apiVersion: v1
kind: Service
metadata:
  name: distributed-sublinear-solver-nodes
  labels:
    app.kubernetes.io/instance: distributed-sublinear-solver
spec:
  selector:
    app.kubernetes.io/name: weir
    app.kubernetes.io/instance: distributed-sublinear-solver
  ports:
  - name: http
    port: 3000
    targetPort: http
  clusterIP: None
  publishNotReadyAddresses: true
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: distributed-sublinear-solver-primary-solver
  labels:
    app.kubernetes.io/instance: distributed-sublinear-solver
spec:
  replicas: 3
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: weir
      app.kubernetes.io/instance: distributed-sublinear-solver
      app.kubernetes.io/component: primary-solver
  template:
    metadata:
      labels:
        app.kubernetes.io/name: weir
        app.kubernetes.io/instance: distributed-sublinear-solver
        app.kubernetes.io/component: primary-solver
      annotations:
        weir/workflow-digest: 9e3a0822051ddf35
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 60
      topologySpreadConstraints:
      - maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
        labelSelector:
          matchLabels:
            app.kubernetes.io/name: weir
            app.kubernetes.io/instance: distributed-sublinear-solver
      containers:
      - name: weir
        image: weir:0.1.0
        args:
        - serve
        - --workflow=/etc/weir/workflow/workflow.yaml
        - --workflow-agent=primary-solver
        - --durability=sync
        - --drain-timeout=30s
        - --recovery-dir=/var/lib/weir/recovery
        - --max-body=32MiB
        - --access=/etc/weir/access/access.yaml
        - --allow-plain-http
        - --validators=/etc/weir/validators.json
        - --key=/etc/weir/signing.key
        - --ledger=/var/lib/weir/ledger
        env:
        - name: REDIS_PASSWORD
          valueFrom:
            secretKeyRef:
              name: distributed-sublinear-solver-redis
              key: password
        - name: WEIR_STORE
          value: redis://:$(REDIS_PASSWORD)@distributed-sublinear-solver-redis:6379
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        envFrom:
        - configMapRef:
            name: distributed-sublinear-solver-env
            optional: true
        ports:
        - name: http
          containerPort: 3000
        readinessProbe:
          httpGet:
            path: /health
            port: http
          periodSeconds: 5
          timeoutSeconds: 3
        livenessProbe:
          httpGet:
            path: /livez
            port: http
          timeoutSeconds: 5
          failureThreshold: 6
        lifecycle:
          preStop:
            sleep:
              seconds: 5
        resources:
          requests:
            cpu: 2000m
            memory: 4Gi
          limits:
            cpu: 2000m
            memory: 4Gi
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop:
            - ALL
        volumeMounts:
        - name: workflow
          mountPath: /etc/weir/workflow
          readOnly: true
        - name: access
          mountPath: /etc/weir/access
          readOnly: true
        - name: validators
          mountPath: /etc/weir/validators.json
          readOnly: true
          subPath: validators.json
        - name: validators
          mountPath: /etc/weir/signing.key
          readOnly: true
          subPathExpr: $(POD_NAME).key
        - name: ledger
          mountPath: /var/lib/weir
      volumes:
      - name: workflow
        configMap:
          name: distributed-sublinear-solver-workflow
      - name: access
        secret:
          secretName: distributed-sublinear-solver-access
      - name: validators
        secret:
          secretName: distributed-sublinear-solver-validators
  serviceName: distributed-sublinear-solver-nodes
  podManagementPolicy: Parallel
  volumeClaimTemplates:
  - metadata:
      name: ledger
    spec:
      accessModes:
      - ReadWriteOnce
      resources:
        requests:
          storage: 1Gi
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: distributed-sublinear-solver-verifier
  labels:
    app.kubernetes.io/instance: distributed-sublinear-solver
spec:
  replicas: 2
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: weir
      app.kubernetes.io/instance: distributed-sublinear-solver
      app.kubernetes.io/component: verifier
  template:
    metadata:
      labels:
        app.kubernetes.io/name: weir
        app.kubernetes.io/instance: distributed-sublinear-solver
        app.kubernetes.io/component: verifier
      annotations:
        weir/workflow-digest: 9e3a0822051ddf35
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 60
      topologySpreadConstraints:
      - maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
        labelSelector:
          matchLabels:
            app.kubernetes.io/name: weir
            app.kubernetes.io/instance: distributed-sublinear-solver
      containers:
      - name: weir
        image: weir:0.1.0
        args:
        - serve
        - --workflow=/etc/weir/workflow/workflow.yaml
        - --workflow-agent=verifier
        - --durability=sync
        - --drain-timeout=30s
        - --recovery-dir=/var/lib/weir/recovery
        - --max-body=32MiB
        - --access=/etc/weir/access/access.yaml
        - --allow-plain-http
        - --validators=/etc/weir/validators.json
        - --key=/etc/weir/signing.key
        - --ledger=/var/lib/weir/ledger
        env:
        - name: REDIS_PASSWORD
          valueFrom:
            secretKeyRef:
              name: distributed-sublinear-solver-redis
              key: password
        - name: WEIR_STORE
          value: redis://:$(REDIS_PASSWORD)@distributed-sublinear-solver-redis:6379
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        envFrom:
        - configMapRef:
            name: distributed-sublinear-solver-env
            optional: true
        ports:
        - name: http
          containerPort: 3000
        readinessProbe:
          httpGet:
            path: /health
            port: http
          periodSeconds: 5
          timeoutSeconds: 3
        livenessProbe:
          httpGet:
            path: /livez
            port: http
          timeoutSeconds: 5
          failureThreshold: 6
        lifecycle:
          preStop:
            sleep:
              seconds: 5
        resources:
          requests:
            cpu: 500m
            memory: 1Gi
          limits:
            cpu: 500m
            memory: 1Gi
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop:
            - ALL
        volumeMounts:
        - name: workflow
          mountPath: /etc/weir/workflow
          readOnly: true
        - name: access
          mountPath: /etc/weir/access
          readOnly: true
        - name: validators
          mountPath: /etc/weir/validators.json
          readOnly: true
          subPath: validators.json
        - name: validators
          mountPath: /etc/weir/signing.key
          readOnly: true
          subPathExpr: $(POD_NAME).key
        - name: ledger
          mountPath: /var/lib/weir
      volumes:
      - name: workflow
        configMap:
          name: distributed-sublinear-solver-workflow
      - name: access
        secret:
          secretName: distributed-sublinear-solver-access
      - name: validators
        secret:
          secretName: distributed-sublinear-solver-validators
  serviceName: distributed-sublinear-solver-nodes
  podManagementPolicy: Parallel
  volumeClaimTemplates:
  - metadata:
      name: ledger
    spec:
      accessModes:
      - ReadWriteOnce
      resources:
        requests:
          storage: 1Gi
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: distributed-sublinear-solver-cost-aggregator
  labels:
    app.kubernetes.io/instance: distributed-sublinear-solver
spec:
  replicas: 1
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: weir
      app.kubernetes.io/instance: distributed-sublinear-solver
      app.kubernetes.io/component: cost-aggregator
  template:
    metadata:
      labels:
        app.kubernetes.io/name: weir
        app.kubernetes.io/instance: distributed-sublinear-solver
        app.kubernetes.io/component: cost-aggregator
      annotations:
        weir/workflow-digest: 9e3a0822051ddf35
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 60
      topologySpreadConstraints:
      - maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
        labelSelector:
          matchLabels:
            app.kubernetes.io/name: weir
            app.kubernetes.io/instance: distributed-sublinear-solver
      containers:
      - name: weir
        image: weir:0.1.0
        args:
        - serve
        - --workflow=/etc/weir/workflow/workflow.yaml
        - --workflow-agent=cost-aggregator
        - --durability=sync
        - --drain-timeout=30s
        - --recovery-dir=/var/lib/weir/recovery
        - --max-body=32MiB
        - --access=/etc/weir/access/access.yaml
        - --allow-plain-http
        - --validators=/etc/weir/validators.json
        - --key=/etc/weir/signing.key
        - --ledger=/var/lib/weir/ledger
        env:
        - name: REDIS_PASSWORD
          valueFrom:
            secretKeyRef:
              name: distributed-sublinear-solver-redis
              key: password
        - name: WEIR_STORE
          value: redis://:$(REDIS_PASSWORD)@distributed-sublinear-solver-redis:6379
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        envFrom:
        - configMapRef:
            name: distributed-sublinear-solver-env
            optional: true
        ports:
        - name: http
          containerPort: 3000
        readinessProbe:
          httpGet:
            path: /health
            port: http
          periodSeconds: 5
          timeoutSeconds: 3
        livenessProbe:
          httpGet:
            path: /livez
            port: http
          timeoutSeconds: 5
          failureThreshold: 6
        lifecycle:
          preStop:
            sleep:
              seconds: 5
        resources:
          requests:
            cpu: 1000m
            memory: 2Gi
          limits:
            cpu: 1000m
            memory: 2Gi
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop:
            - ALL
        volumeMounts:
        - name: workflow
          mountPath: /etc/weir/workflow
          readOnly: true
        - name: access
          mountPath: /etc/weir/access
          readOnly: true
        - name: validators
          mountPath: /etc/weir/validators.json
          readOnly: true
          subPath: validators.json
        - name: validators
          mountPath: /etc/weir/signing.key
          readOnly: true
          subPathExpr: $(POD_NAME).key
        - name: ledger
          mountPath: /var/lib/weir
      volumes:
      - name: workflow
        configMap:
          name: distributed-sublinear-solver-workflow
      - name: access
        secret:
          secretName: distributed-sublinear-solver-access
      - name: validators
        secret:
          secretName: distributed-sublinear-solver-validators
  serviceName: distributed-sublinear-solver-nodes
  podManagementPolicy: Parallel
  volumeClaimTemplates:
  - metadata:
      name: ledger
    spec:
      accessModes:
      - ReadWriteOnce
      resources:
        requests:
          storage: 1Gi
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: distributed-sublinear-solver
  labels:
    app.kubernetes.io/instance: distributed-sublinear-solver
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: weir
      app.kubernetes.io/instance: distributed-sublinear-solver
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: distributed-sublinear-solver
  labels:
    app.kubernetes.io/instance: distributed-sublinear-solver
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: weir
      app.kubernetes.io/instance: distributed-sublinear-solver
  policyTypes:
  - Ingress
  ingress:
  - from:
    - podSelector: {}
    - namespaceSelector:
        matchLabels:
          weir/client: "true"
    ports:
    - port: 3000
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: distributed-sublinear-solver-redis
  labels:
    app.kubernetes.io/instance: distributed-sublinear-solver
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: redis
      app.kubernetes.io/instance: distributed-sublinear-solver
  policyTypes:
  - Ingress
  ingress:
  - from:
    - podSelector:
        matchLabels:
          app.kubernetes.io/name: weir
          app.kubernetes.io/instance: distributed-sublinear-solver
    ports:
    - port: 6379
