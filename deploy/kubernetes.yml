# Made by: deploy/gen-kubernetes.py
#
# 3 controllers and 3 groups of 3 replicas, each with a volume of 20Gi, in the namespace shardkv.
#
#   docker build -f deploy/Dockerfile -t shardkv .          and bring the image to where your nodes find it
#   kubectl apply -f deploy/kubernetes.yml
#   kubectl -n shardkv exec shardctrler-1 -- shardctl put greeting hello
#
# Programs in this Kubernetes reach it with SHARDKV_CLUSTER and SHARDKV_CONTROLLERS as in the config map.
apiVersion: v1
kind: Namespace
metadata: {name: shardkv}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: shardkv, namespace: shardkv}
data:
  SHARDKV_CLUSTER: shardkv
  SHARDKV_CONTROLLERS: shardctrler-1.shardctrler.shardkv.svc:7100,shardctrler-2.shardctrler.shardkv.svc:7100,shardctrler-3.shardctrler.shardkv.svc:7100
---
apiVersion: v1
kind: Service  # gives each replica its name
metadata: {name: shardctrler, namespace: shardkv, labels: {app: shardctrler}}
spec:
  clusterIP: None
  publishNotReadyAddresses: true  # replicas find each other before they can serve
  selector: {app: shardctrler}
  ports: [{name: grpc, port: 7100}, {name: metrics, port: 7150}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: shardctrler, namespace: shardkv}
spec:
  maxUnavailable: 1  # the other two are a majority
  selector: {matchLabels: {app: shardctrler}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: shardctrler, namespace: shardkv}
spec:
  serviceName: shardctrler
  replicas: 3
  ordinals: {start: 1}  # a replica's id
  podManagementPolicy: Parallel  # a group is founded when all of it are there
  selector: {matchLabels: {app: shardctrler}}
  template:
    metadata:
      labels: {app: shardctrler, part-of: shardkv}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "7150"}
    spec:
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        fsGroup: 999  # the volume belongs to the image's user
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:  # a machine that dies takes one replica of a group along
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: shardctrler}}}
      containers:
        - name: server
          image: shardkv:latest
          imagePullPolicy: IfNotPresent
          command: [shardctrler, --shards=64]
          args:
            - --id=$(ID)
            - --listen=0.0.0.0:7100
            - --peers=1=shardctrler-1.shardctrler.shardkv.svc:7100,2=shardctrler-2.shardctrler.shardkv.svc:7100,3=shardctrler-3.shardctrler.shardkv.svc:7100
            - --data=/var/lib/shardkv
            - --metrics=0.0.0.0:7150
          envFrom: [{configMapRef: {name: shardkv}}]
          env:
            - name: ID
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
          ports: [{name: grpc, containerPort: 7100}, {name: metrics, containerPort: 7150}]
          # A server listens only after it has recovered its data. The liveness probe waits for that, up to a day.
          startupProbe:
            grpc: {port: 7100, service: grpc.health.v1.Health}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 17280
          readinessProbe: {grpc: {port: 7100}, periodSeconds: 5}
          # A replica that waits for the others lives; only one that does not answer at all is started anew.
          livenessProbe:
            grpc: {port: 7100, service: grpc.health.v1.Health}
            periodSeconds: 20
            timeoutSeconds: 10
            failureThreshold: 6
          resources:
            requests: {cpu: 100m, memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts: [{name: data, mountPath: /var/lib/shardkv}]
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOncePod]
        resources: {requests: {storage: 20Gi}}
---
apiVersion: v1
kind: Service  # gives each replica its name
metadata: {name: shardkv-1, namespace: shardkv, labels: {app: shardkv-1}}
spec:
  clusterIP: None
  publishNotReadyAddresses: true  # replicas find each other before they can serve
  selector: {app: shardkv-1}
  ports: [{name: grpc, port: 7100}, {name: metrics, port: 7150}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: shardkv-1, namespace: shardkv}
spec:
  maxUnavailable: 1  # the other two are a majority
  selector: {matchLabels: {app: shardkv-1}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: shardkv-1, namespace: shardkv}
spec:
  serviceName: shardkv-1
  replicas: 3
  ordinals: {start: 1}  # a replica's id
  podManagementPolicy: Parallel  # a group is founded when all of it are there
  selector: {matchLabels: {app: shardkv-1}}
  template:
    metadata:
      labels: {app: shardkv-1, part-of: shardkv}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "7150"}
    spec:
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        fsGroup: 999  # the volume belongs to the image's user
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:  # a machine that dies takes one replica of a group along
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: shardkv-1}}}
      containers:
        - name: server
          image: shardkv:latest
          imagePullPolicy: IfNotPresent
          command: [shardkv, --group=1]
          args:
            - --id=$(ID)
            - --listen=0.0.0.0:7100
            - --peers=1=shardkv-1-1.shardkv-1.shardkv.svc:7100,2=shardkv-1-2.shardkv-1.shardkv.svc:7100,3=shardkv-1-3.shardkv-1.shardkv.svc:7100
            - --data=/var/lib/shardkv
            - --metrics=0.0.0.0:7150
          envFrom: [{configMapRef: {name: shardkv}}]
          env:
            - name: ID
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
          ports: [{name: grpc, containerPort: 7100}, {name: metrics, containerPort: 7150}]
          # A server listens only after it has recovered its data. The liveness probe waits for that, up to a day.
          startupProbe:
            grpc: {port: 7100, service: grpc.health.v1.Health}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 17280
          readinessProbe: {grpc: {port: 7100}, periodSeconds: 5}
          # A replica that waits for the others lives; only one that does not answer at all is started anew.
          livenessProbe:
            grpc: {port: 7100, service: grpc.health.v1.Health}
            periodSeconds: 20
            timeoutSeconds: 10
            failureThreshold: 6
          resources:
            requests: {cpu: 500m, memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts: [{name: data, mountPath: /var/lib/shardkv}]
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOncePod]
        resources: {requests: {storage: 20Gi}}
---
apiVersion: v1
kind: Service  # gives each replica its name
metadata: {name: shardkv-2, namespace: shardkv, labels: {app: shardkv-2}}
spec:
  clusterIP: None
  publishNotReadyAddresses: true  # replicas find each other before they can serve
  selector: {app: shardkv-2}
  ports: [{name: grpc, port: 7100}, {name: metrics, port: 7150}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: shardkv-2, namespace: shardkv}
spec:
  maxUnavailable: 1  # the other two are a majority
  selector: {matchLabels: {app: shardkv-2}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: shardkv-2, namespace: shardkv}
spec:
  serviceName: shardkv-2
  replicas: 3
  ordinals: {start: 1}  # a replica's id
  podManagementPolicy: Parallel  # a group is founded when all of it are there
  selector: {matchLabels: {app: shardkv-2}}
  template:
    metadata:
      labels: {app: shardkv-2, part-of: shardkv}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "7150"}
    spec:
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        fsGroup: 999  # the volume belongs to the image's user
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:  # a machine that dies takes one replica of a group along
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: shardkv-2}}}
      containers:
        - name: server
          image: shardkv:latest
          imagePullPolicy: IfNotPresent
          command: [shardkv, --group=2]
          args:
            - --id=$(ID)
            - --listen=0.0.0.0:7100
            - --peers=1=shardkv-2-1.shardkv-2.shardkv.svc:7100,2=shardkv-2-2.shardkv-2.shardkv.svc:7100,3=shardkv-2-3.shardkv-2.shardkv.svc:7100
            - --data=/var/lib/shardkv
            - --metrics=0.0.0.0:7150
          envFrom: [{configMapRef: {name: shardkv}}]
          env:
            - name: ID
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
          ports: [{name: grpc, containerPort: 7100}, {name: metrics, containerPort: 7150}]
          # A server listens only after it has recovered its data. The liveness probe waits for that, up to a day.
          startupProbe:
            grpc: {port: 7100, service: grpc.health.v1.Health}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 17280
          readinessProbe: {grpc: {port: 7100}, periodSeconds: 5}
          # A replica that waits for the others lives; only one that does not answer at all is started anew.
          livenessProbe:
            grpc: {port: 7100, service: grpc.health.v1.Health}
            periodSeconds: 20
            timeoutSeconds: 10
            failureThreshold: 6
          resources:
            requests: {cpu: 500m, memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts: [{name: data, mountPath: /var/lib/shardkv}]
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOncePod]
        resources: {requests: {storage: 20Gi}}
---
apiVersion: v1
kind: Service  # gives each replica its name
metadata: {name: shardkv-3, namespace: shardkv, labels: {app: shardkv-3}}
spec:
  clusterIP: None
  publishNotReadyAddresses: true  # replicas find each other before they can serve
  selector: {app: shardkv-3}
  ports: [{name: grpc, port: 7100}, {name: metrics, port: 7150}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: shardkv-3, namespace: shardkv}
spec:
  maxUnavailable: 1  # the other two are a majority
  selector: {matchLabels: {app: shardkv-3}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: shardkv-3, namespace: shardkv}
spec:
  serviceName: shardkv-3
  replicas: 3
  ordinals: {start: 1}  # a replica's id
  podManagementPolicy: Parallel  # a group is founded when all of it are there
  selector: {matchLabels: {app: shardkv-3}}
  template:
    metadata:
      labels: {app: shardkv-3, part-of: shardkv}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "7150"}
    spec:
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        fsGroup: 999  # the volume belongs to the image's user
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:  # a machine that dies takes one replica of a group along
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: shardkv-3}}}
      containers:
        - name: server
          image: shardkv:latest
          imagePullPolicy: IfNotPresent
          command: [shardkv, --group=3]
          args:
            - --id=$(ID)
            - --listen=0.0.0.0:7100
            - --peers=1=shardkv-3-1.shardkv-3.shardkv.svc:7100,2=shardkv-3-2.shardkv-3.shardkv.svc:7100,3=shardkv-3-3.shardkv-3.shardkv.svc:7100
            - --data=/var/lib/shardkv
            - --metrics=0.0.0.0:7150
          envFrom: [{configMapRef: {name: shardkv}}]
          env:
            - name: ID
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
          ports: [{name: grpc, containerPort: 7100}, {name: metrics, containerPort: 7150}]
          # A server listens only after it has recovered its data. The liveness probe waits for that, up to a day.
          startupProbe:
            grpc: {port: 7100, service: grpc.health.v1.Health}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 17280
          readinessProbe: {grpc: {port: 7100}, periodSeconds: 5}
          # A replica that waits for the others lives; only one that does not answer at all is started anew.
          livenessProbe:
            grpc: {port: 7100, service: grpc.health.v1.Health}
            periodSeconds: 20
            timeoutSeconds: 10
            failureThreshold: 6
          resources:
            requests: {cpu: 500m, memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts: [{name: data, mountPath: /var/lib/shardkv}]
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOncePod]
        resources: {requests: {storage: 20Gi}}
---
apiVersion: batch/v1
kind: Job  # joins the groups, once; does nothing in a cluster that had any
metadata: {name: shardkv-join, namespace: shardkv}
spec:
  backoffLimit: 20
  ttlSecondsAfterFinished: 3600
  template:
    metadata: {labels: {part-of: shardkv}}
    spec:
      restartPolicy: OnFailure
      securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: join
          image: shardkv:latest
          imagePullPolicy: IfNotPresent
          command: [shardkv-join-once]
          args:
            - 1=shardkv-1-1.shardkv-1.shardkv.svc:7100,shardkv-1-2.shardkv-1.shardkv.svc:7100,shardkv-1-3.shardkv-1.shardkv.svc:7100
            - 2=shardkv-2-1.shardkv-2.shardkv.svc:7100,shardkv-2-2.shardkv-2.shardkv.svc:7100,shardkv-2-3.shardkv-2.shardkv.svc:7100
            - 3=shardkv-3-1.shardkv-3.shardkv.svc:7100,shardkv-3-2.shardkv-3.shardkv.svc:7100,shardkv-3-3.shardkv-3.shardkv.svc:7100
          envFrom: [{configMapRef: {name: shardkv}}]
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
