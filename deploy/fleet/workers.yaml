# Fleet workers in a management cluster. You must provide PostgreSQL and the backup volume. Each
# pawl.yaml must refer to its keys in /home/pawl/keys and contain:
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
      # A terminating worker finishes any drain or restart in progress, then hands its runs over.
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
        - name: keys  # copies the keys, because pawl rejects group-readable Secret files
          image: registry.example/pawl:0.3.0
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
          image: registry.example/pawl:0.3.0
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
        - name: backups  # etcd snapshots; must be ReadWriteMany, because all workers use it
          persistentVolumeClaim: {claimName: backups}
