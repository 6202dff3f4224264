# Runs `cluster recover` on the volume of one stopped node. docs/operate/kubernetes-recovery.md has the steps.
apiVersion: batch/v1
kind: Job
metadata:
  name: blockdb-recover
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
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
          # This only prints the last entry of the node. Further options: --yes, --rejoin and --erasures=/erasures/erasures.txt.
          args:
            - cluster
            - recover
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
      volumes:
        - name: data
          persistentVolumeClaim:
            # The volume of the node.
            claimName: data-blockdb-0
        - name: keys
          secret:
            secretName: blockdb-keys
            defaultMode: 0440
        - name: tmp
          emptyDir: {}
        - name: erasures
          secret:
            secretName: blockdb-erasures
            defaultMode: 0440
            optional: true
