# A cluster of three BlockDB nodes. docs/operate/kubernetes.md shows how to found it with found.yaml first, and how to create the
# secrets with its certificates and keys.

# For clients: the nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: blockdb
  labels:
    app.kubernetes.io/name: blockdb
spec:
  selector:
    app.kubernetes.io/name: blockdb
  ports:
    - name: client
      port: 7420
      targetPort: client
---
# Gives each node a name. A node is only ready when it has reached the others, so they must find it before.
apiVersion: v1
kind: Service
metadata:
  name: blockdb-nodes
  labels:
    app.kubernetes.io/name: blockdb
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: blockdb
  ports:
    - name: client
      port: 7420
      targetPort: client
    - name: peer
      port: 7421
      targetPort: peer
---
# Two of the three nodes must run, so Kubernetes may stop one at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: blockdb
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: blockdb
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: blockdb
  labels:
    app.kubernetes.io/name: blockdb
spec:
  serviceName: blockdb-nodes
  replicas: 3
  # No node becomes ready alone, so all start at the same time. An upgrade still replaces one after the other.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: blockdb
  template:
    metadata:
      labels:
        app.kubernetes.io/name: blockdb
    spec:
      automountServiceAccountToken: false
      # Otherwise Kubernetes adds variables such as BLOCKDB_…, which the server takes for settings.
      enableServiceLinks: false
      # A node needs up to 10 seconds to end running calls, and some more to hand over the lead and close the database.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      # Each node on a machine of its own, and in a zone of its own if there are enough.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: blockdb
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: blockdb
      containers:
        - name: blockdb
          image: blockdb:latest
          imagePullPolicy: IfNotPresent
          # A node with data ignores --join, unless it lacks too much. A node with an empty volume joins the others.
          args:
            - serve
            - --peer-listen=$(NODE_NAME):7421
            - --join=blockdb-0.$(NODES):7421,blockdb-1.$(NODES):7421,blockdb-2.$(NODES):7421
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: NODES
              value: blockdb-nodes.$(POD_NAMESPACE).svc.cluster.local
            - name: NODE_NAME
              value: $(POD_NAME).$(NODES)
            - name: BLOCKDB_SERVER_LISTEN
              value: $(NODE_NAME):7420
            - name: BLOCKDB_SERVER_SHUTDOWN_MS
              value: "10000"
            - name: BLOCKDB_TLS_NODE_CERTIFICATE
              value: /certs/node.crt
            - name: BLOCKDB_TLS_NODE_KEY
              value: /certs/node.key
            - name: BLOCKDB_MASTER_KEY
              value: /keys/master.key
            - name: BLOCKDB_SIGNING_KEY
              value: /keys/log.key
            - name: BLOCKDB_COSE_KEY
              value: /keys/cose.key
          # Further settings, and the access key of a bucket.
          envFrom:
            - secretRef:
                name: blockdb-settings
                optional: true
          ports:
            - name: client
              containerPort: 7420
            - name: peer
              containerPort: 7421
          # A new node first copies all data, and answers afterwards. This allows an hour.
          startupProbe:
            httpGet:
              path: /health/live
              port: client
              scheme: HTTPS
            periodSeconds: 5
            failureThreshold: 720
          livenessProbe:
            httpGet:
              path: /health/live
              port: client
              scheme: HTTPS
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # All volumes fill at the same time, so low space only raises an alert.
          readinessProbe:
            httpGet:
              path: /health/ready?exclude=disk_space
              port: client
              scheme: HTTPS
            periodSeconds: 5
            timeoutSeconds: 5
          # See "Memory and disk" in docs/operate/deployment.md. Raise the memory together with the settings that it names.
          resources:
            requests:
              cpu: 500m
              memory: 1Gi
            limits:
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: data
              mountPath: /data
            - name: certs
              mountPath: /certs
              readOnly: true
            - name: keys
              mountPath: /keys
              readOnly: true
            - name: tmp
              mountPath: /tmp
      volumes:
        - name: certs
          secret:
            secretName: blockdb-certs
            defaultMode: 0440
        - name: keys
          secret:
            secretName: blockdb-keys
            defaultMode: 0440
        # `verify` builds the maps of large collections here.
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
        labels:
          app.kubernetes.io/name: blockdb
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 20Gi
