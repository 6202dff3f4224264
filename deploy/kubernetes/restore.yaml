# Like found.yaml, but the first node gets the database of a backup. docs/operate/kubernetes-recovery.md has the steps.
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
  name: blockdb-restore
spec:
  # A restore needs an empty volume, so it is not repeated.
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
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
      initContainers:
        - name: restore
          image: blockdb:latest
          imagePullPolicy: IfNotPresent
          # The address of the backup, and options such as --at=TIME or --erasures=/erasures/erasures.txt.
          args:
            - restore
            - s3://backups/shop
          env:
            - name: BLOCKDB_MASTER_KEY
              value: /keys/master.key
            - name: BLOCKDB_SIGNING_KEY
              value: /keys/log.key
            - name: BLOCKDB_COSE_KEY
              value: /keys/cose.key
          # The access key of a bucket.
          envFrom:
            - secretRef:
                name: blockdb-settings
                optional: true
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
            - name: erasures
              mountPath: /erasures
              readOnly: true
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
          # The access key of a bucket.
          envFrom:
            - secretRef:
                name: blockdb-settings
                optional: true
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
            # A missing key stops the pod. Without the signing keys, the logs would not be signed.
            items:
              - { key: master.key, path: master.key }
              - { key: log.key, path: log.key }
              - { key: cose.key, path: cose.key }
        - name: tmp
          emptyDir: {}
        - name: erasures
          secret:
            secretName: blockdb-erasures
            defaultMode: 0440
            optional: true
