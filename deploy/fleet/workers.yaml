# Workers in a management cluster. Neither PostgreSQL nor the volume for backups is in here: take those that you have.
# Every pawl.yaml names its keys below /home/pawl/keys, and has:
#   store: postgresql://pawl@db.example/pawl?passfile=/home/pawl/keys/pgpass&sslrootcert=/home/pawl/keys/db-ca.crt
#   state: /home/pawl/state/{cluster}
#   backup: {directory: /var/lib/pawl}
#
#   kubectl create namespace pawl
#   kubectl -n pawl create configmap fleet --from-file=fleet.yaml --from-file=eu-1.yaml --from-file=eu-2.yaml
#   kubectl -n pawl create secret generic keys --from-file=keys/
#   kubectl apply -f workers.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: worker
  namespace: pawl
spec:
  replicas: 3
  strategy:
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  selector:
    matchLabels: {app: worker}
  template:
    metadata:
      labels: {app: worker}
    spec:
      # A worker that ends hands its runs on at their next safe points; a drain or a swap ends first.
      terminationGracePeriodSeconds: 900
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: worker}
      initContainers:
        - name: keys  # a Secret's files are the group's to read, and pawl takes keys that are its own alone
          image: registry.example/pawl:0.2.0
          command: [sh, -c, "install -d -m 700 keys && install -m 600 /secret/* keys"]
          securityContext: &confined
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: secret, mountPath: /secret}
            - {name: home, mountPath: /home/pawl}
      containers:
        - name: pawl
          image: registry.example/pawl:0.2.0
          args: [fleet, work, --fleet, /etc/pawl/fleet.yaml]
          resources:
            requests: {cpu: 250m, memory: 256Mi}
            limits: {memory: 1Gi}
          securityContext: *confined
          volumeMounts:
            - {name: fleet, mountPath: /etc/pawl}
            - {name: home, mountPath: /home/pawl}
            - {name: tmp, mountPath: /tmp}
            - {name: backups, mountPath: /var/lib/pawl}
      volumes:
        - name: fleet
          configMap: {name: fleet}
        - name: secret
          secret: {secretName: keys}
        - name: home
          emptyDir: {}
        - name: tmp
          emptyDir: {}
        - name: backups  # snapshots of etcd: ReadWriteMany, for all workers
          persistentVolumeClaim: {claimName: backups}
