# Three core nodes. docs/operate/deploy.md shows how to create the secrets and the cluster.
# Each node has a StatefulSet of its own, because the id of a removed node cannot be used again. To replace node 2,
# create a StatefulSet for node 4, then delete the StatefulSet and the volume of node 2.
apiVersion: v1
kind: Service
metadata:
  name: skerry
spec:
  # Nodes find each other by the names of their pods, also while they start.
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app: skerry
  ports:
    - name: http
      port: 7400
    - name: nodes
      port: 8400
---
# Clients and edges use this address. It leads only to nodes that are ready, so to none without a quorum.
apiVersion: v1
kind: Service
metadata:
  name: skerry-clients
spec:
  # Otherwise the nodes copy the parts of an edge's long message from each other.
  sessionAffinity: ClientIP
  selector:
    app: skerry
  ports:
    - name: http
      port: 7400
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: skerry
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app: skerry
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: skerry
data:
  skerry.toml: |
    data = "/var/lib/skerry"
    http = "0.0.0.0:7400"
    member = [
        "1=skerry-1-0.skerry:7400",
        "2=skerry-2-0.skerry:7400",
        "3=skerry-3-0.skerry:7400",
    ]
    node-ca = "/etc/skerry/certificates/ca.pem"
    node-cert = "/etc/skerry/certificates/node.pem"
    node-key = "/etc/skerry/certificates/node-key.pem"
    drain = 10
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: skerry-1
spec:
  serviceName: skerry
  replicas: 1
  # Otherwise a new image would restart all three nodes at once.
  updateStrategy:
    type: OnDelete
  selector:
    matchLabels:
      app: skerry
      node: "1"
  template:
    metadata:
      labels:
        app: skerry
        node: "1"
    spec:
      automountServiceAccountToken: false
      # For --drain, and 30 seconds for the requests in progress.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532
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
                    app: skerry
      containers:
        - name: skerry
          image: registry.example/skerry:0.5.0
          args: ["serve", "--config", "/etc/skerry/config/skerry.toml"]
          env:
            - name: SKERRY_NODE_ID
              value: "1"
          ports:
            - name: http
              containerPort: 7400
            - name: nodes
              containerPort: 8400
          livenessProbe:
            httpGet:
              path: /healthz
              port: http
              scheme: HTTPS
            timeoutSeconds: 5
          # After a crash, a node replays its journals before it answers.
          startupProbe:
            httpGet:
              path: /healthz
              port: http
              scheme: HTTPS
            periodSeconds: 5
            failureThreshold: 360
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
              scheme: HTTPS
            timeoutSeconds: 10
          resources:
            requests:
              cpu: "1"
              memory: 2Gi
            # The node takes half of this as its memory budget.
            limits:
              memory: 2Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: ["ALL"]
          volumeMounts:
            - name: data
              mountPath: /var/lib/skerry
            - name: config
              mountPath: /etc/skerry/config
            - name: certificates
              mountPath: /etc/skerry/certificates
            - name: scratch
              mountPath: /tmp
      volumes:
        # For the temporary copy that `skerry backup verify` restores.
        - name: scratch
          emptyDir: {}
        - name: config
          configMap:
            name: skerry
        - name: certificates
          secret:
            secretName: skerry-node-1
            defaultMode: 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: ["ReadWriteOnce"]
        resources:
          requests:
            storage: 20Gi
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: skerry-2
spec:
  serviceName: skerry
  replicas: 1
  # Otherwise a new image would restart all three nodes at once.
  updateStrategy:
    type: OnDelete
  selector:
    matchLabels:
      app: skerry
      node: "2"
  template:
    metadata:
      labels:
        app: skerry
        node: "2"
    spec:
      automountServiceAccountToken: false
      # For --drain, and 30 seconds for the requests in progress.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532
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
                    app: skerry
      containers:
        - name: skerry
          image: registry.example/skerry:0.5.0
          args: ["serve", "--config", "/etc/skerry/config/skerry.toml"]
          env:
            - name: SKERRY_NODE_ID
              value: "2"
          ports:
            - name: http
              containerPort: 7400
            - name: nodes
              containerPort: 8400
          livenessProbe:
            httpGet:
              path: /healthz
              port: http
              scheme: HTTPS
            timeoutSeconds: 5
          # After a crash, a node replays its journals before it answers.
          startupProbe:
            httpGet:
              path: /healthz
              port: http
              scheme: HTTPS
            periodSeconds: 5
            failureThreshold: 360
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
              scheme: HTTPS
            timeoutSeconds: 10
          resources:
            requests:
              cpu: "1"
              memory: 2Gi
            # The node takes half of this as its memory budget.
            limits:
              memory: 2Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: ["ALL"]
          volumeMounts:
            - name: data
              mountPath: /var/lib/skerry
            - name: config
              mountPath: /etc/skerry/config
            - name: certificates
              mountPath: /etc/skerry/certificates
            - name: scratch
              mountPath: /tmp
      volumes:
        # For the temporary copy that `skerry backup verify` restores.
        - name: scratch
          emptyDir: {}
        - name: config
          configMap:
            name: skerry
        - name: certificates
          secret:
            secretName: skerry-node-2
            defaultMode: 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: ["ReadWriteOnce"]
        resources:
          requests:
            storage: 20Gi
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: skerry-3
spec:
  serviceName: skerry
  replicas: 1
  # Otherwise a new image would restart all three nodes at once.
  updateStrategy:
    type: OnDelete
  selector:
    matchLabels:
      app: skerry
      node: "3"
  template:
    metadata:
      labels:
        app: skerry
        node: "3"
    spec:
      automountServiceAccountToken: false
      # For --drain, and 30 seconds for the requests in progress.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532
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
                    app: skerry
      containers:
        - name: skerry
          image: registry.example/skerry:0.5.0
          args: ["serve", "--config", "/etc/skerry/config/skerry.toml"]
          env:
            - name: SKERRY_NODE_ID
              value: "3"
          ports:
            - name: http
              containerPort: 7400
            - name: nodes
              containerPort: 8400
          livenessProbe:
            httpGet:
              path: /healthz
              port: http
              scheme: HTTPS
            timeoutSeconds: 5
          # After a crash, a node replays its journals before it answers.
          startupProbe:
            httpGet:
              path: /healthz
              port: http
              scheme: HTTPS
            periodSeconds: 5
            failureThreshold: 360
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
              scheme: HTTPS
            timeoutSeconds: 10
          resources:
            requests:
              cpu: "1"
              memory: 2Gi
            # The node takes half of this as its memory budget.
            limits:
              memory: 2Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: ["ALL"]
          volumeMounts:
            - name: data
              mountPath: /var/lib/skerry
            - name: config
              mountPath: /etc/skerry/config
            - name: certificates
              mountPath: /etc/skerry/certificates
            - name: scratch
              mountPath: /tmp
      volumes:
        # For the temporary copy that `skerry backup verify` restores.
        - name: scratch
          emptyDir: {}
        - name: config
          configMap:
            name: skerry
        - name: certificates
          secret:
            secretName: skerry-node-3
            defaultMode: 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: ["ReadWriteOnce"]
        resources:
          requests:
            storage: 20Gi
