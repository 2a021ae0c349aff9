# The page in a management cluster, beside the workers of workers.yaml, which begin the runs. Its namespace, ConfigMap and Secret are theirs.
# oauth2-proxy signs people in, in the same pod: whoever may exec there, or forward a port to it, can approve in any name. fleet.yaml has:
#   web_ui:
#     url: https://pawl.example.com
#     trusted_proxies: [127.0.0.1]
#     user_header: X-Forwarded-Preferred-Username
#     approve: [platform-leads]
#     operate: [platform]
#     scrapers: [10.244.0.0/16]
#
#   kubectl -n pawl create secret generic sign-in --from-literal=OAUTH2_PROXY_CLIENT_ID=pawl \
#     --from-literal=OAUTH2_PROXY_CLIENT_SECRET=… --from-literal=OAUTH2_PROXY_COOKIE_SECRET=$(openssl rand -hex 16)
#   kubectl apply -f page.yaml
# Then lead https://pawl.example.com to the Service `page`, by your Ingress or Gateway.
apiVersion: v1
kind: Service
metadata:
  name: page
  namespace: pawl
spec:
  selector: {app: page}
  ports:
    - {name: http, port: 80, targetPort: sign-in}
    - {name: metrics, port: 8484, targetPort: page}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: page
  namespace: pawl
spec:
  replicas: 1
  selector:
    matchLabels: {app: page}
  template:
    metadata:
      labels: {app: page}
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      initContainers:
        - name: keys  # a Secret's files are the group's to read, and PostgreSQL's library takes a password that is its user's alone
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
          args: [serve, /etc/pawl/fleet.yaml, --listen, "0.0.0.0:8484"]
          ports:
            - {name: page, containerPort: 8484}
          readinessProbe:
            tcpSocket: {port: page}
          resources:
            requests: {cpu: 100m, memory: 256Mi}
            limits: {memory: 1Gi}
          securityContext: *confined
          volumeMounts:
            - {name: fleet, mountPath: /etc/pawl}
            - {name: home, mountPath: /home/pawl}
            - {name: tmp, mountPath: /tmp}
        - name: sign-in
          image: quay.io/oauth2-proxy/oauth2-proxy:v7.15.6
          args:
            - --provider=oidc
            - --oidc-issuer-url=https://login.example.com
            - --scope=openid email profile groups
            - --redirect-url=https://pawl.example.com/oauth2/callback
            - --email-domain=*
            - --http-address=0.0.0.0:4180
            - --upstream=http://127.0.0.1:8484
          envFrom:
            - secretRef: {name: sign-in}
          ports:
            - {name: sign-in, containerPort: 4180}
          readinessProbe:
            httpGet: {path: /ping, port: sign-in}
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 256Mi}
          securityContext: *confined
      volumes:
        - name: fleet
          configMap: {name: fleet}
        - name: secret  # none of the clusters' keys: the page reads the journals alone. Add here what your notifiers read
          secret:
            secretName: keys
            items:
              - {key: pgpass, path: pgpass}
              - {key: db-ca.crt, path: db-ca.crt}
        - name: home
          emptyDir: {}
        - name: tmp
          emptyDir: {}
