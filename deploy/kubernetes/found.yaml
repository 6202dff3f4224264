# Founds the cluster of cluster.yaml: creates the volume of its first node, with a new database. Apply this once.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-blockdb-0
  labels:
    app.kubernetes.io/name: blockdb
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 20Gi
---
apiVersion: batch/v1
kind: Job
metadata:
  name: blockdb-found
spec:
  template:
    spec:
      restartPolicy: OnFailure
      automountServiceAccountToken: false
      enableServiceLinks: false
      # The name of the first node, which the command looks up.
      hostname: blockdb-0
      subdomain: blockdb-nodes
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: blockdb
          image: blockdb:latest
          imagePullPolicy: IfNotPresent
          args:
            - cluster
            - init
            - --listen=blockdb-0.blockdb-nodes.$(POD_NAMESPACE).svc.cluster.local:7420
            - --peer-listen=blockdb-0.blockdb-nodes.$(POD_NAMESPACE).svc.cluster.local:7421
          env:
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: BLOCKDB_MASTER_KEY
              value: /keys/master.key
            - name: BLOCKDB_SIGNING_KEY
              value: /keys/log.key
            - name: BLOCKDB_COSE_KEY
              value: /keys/cose.key
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: data
              mountPath: /data
            - name: keys
              mountPath: /keys
              readOnly: true
            - name: tmp
              mountPath: /tmp
      volumes:
        - name: data
          persistentVolumeClaim:
            claimName: data-blockdb-0
        - name: keys
          secret:
            secretName: blockdb-keys
            defaultMode: 0440
        - name: tmp
          emptyDir: {}
