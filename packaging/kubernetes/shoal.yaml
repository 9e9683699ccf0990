# An agent on each node, and `shoal pods` beside it. docs/containers.md explains it, and makes the Secret.
# Before `kubectl apply -f shoal.yaml`, set `join` and the two lines `image`.
apiVersion: v1
kind: Namespace
metadata:
  name: shoal
  labels:
    # The agent needs the network and two directories of its node.
    pod-security.kubernetes.io/enforce: privileged
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: shoal
  namespace: shoal
data:
  shoal.toml: |
    join = ["shoal.example.internal"]
    key_file = "/run/secrets/shoal/gossip.key"
    # How long the instances of a node stay in use while its agent is replaced. That includes the download of the image.
    restart_grace = "2m"

    # Pods reach the API at the address of their node, with the token. They may only read.
    http_allow_remote = true
    http_token_file = "/run/secrets/shoal/http-token"

    [access]
    administer = ["root"]
    register = { "*" = ["root"] }
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: shoal
  namespace: shoal
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: shoal-pods
rules:
  - apiGroups: [""]
    resources: [pods, services]
    verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: shoal-pods
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: shoal-pods }
subjects:
  - { kind: ServiceAccount, name: shoal, namespace: shoal }
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: shoal
  namespace: shoal
spec:
  selector:
    matchLabels: { app.kubernetes.io/name: shoal }
  updateStrategy:
    # Two agents cannot share the ports of a node.
    rollingUpdate: { maxUnavailable: 1, maxSurge: 0 }
  minReadySeconds: 5
  template:
    metadata:
      labels: { app.kubernetes.io/name: shoal }
    spec:
      serviceAccountName: shoal
      hostNetwork: true
      # The agent reads variables that begin with SHOAL_, and Kubernetes would add some for a Service of that name.
      enableServiceLinks: false
      # A node that shuts down ends such pods last, so the others are drained first.
      priorityClassName: system-node-critical
      tolerations:
        - operator: Exists
      nodeSelector: { kubernetes.io/os: linux }
      containers:
        - name: agent
          image: localhost/shoal:0.2.1-x86_64
          args: [agent]
          env:
            - { name: SHOAL_NODE, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }
            - { name: SHOAL_BIND, valueFrom: { fieldRef: { fieldPath: status.hostIP } } }
            # With IPv6, write [$(SHOAL_BIND)].
            - { name: SHOAL_HTTP, value: "$(SHOAL_BIND):8500" }
            - { name: SHOAL_DNS, value: "$(SHOAL_BIND):8600" }
          lifecycle:
            # Announces a restart. SIGTERM alone would make the agent leave, with all instances of the node.
            preStop:
              exec: { command: [shoal, stop] }
          readinessProbe:
            exec: { command: [shoal, info, -q] }
            timeoutSeconds: 5
          resources:
            requests: { cpu: 10m, memory: 32Mi }
          securityContext: &restricted
            # The directories of the node belong to root.
            runAsUser: 0
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: configuration, mountPath: /etc/shoal, readOnly: true }
            - { name: secrets, mountPath: /run/secrets/shoal, readOnly: true }
            - { name: data, mountPath: /var/lib/shoal }
            - { name: socket, mountPath: /run/shoal }
        - name: pods
          image: localhost/shoal:0.2.1-x86_64
          args: [pods]
          env:
            - { name: NODE_NAME, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }
          resources:
            requests: { cpu: 10m, memory: 32Mi }
          securityContext: *restricted
          volumeMounts:
            - { name: socket, mountPath: /run/shoal }
      volumes:
        - { name: configuration, configMap: { name: shoal } }
        - { name: secrets, secret: { secretName: shoal, defaultMode: 256 } } # 0400
        # The next agent starts with the registrations of this one.
        - { name: data, hostPath: { path: /var/lib/shoal, type: DirectoryOrCreate } }
        - { name: socket, hostPath: { path: /run/shoal, type: DirectoryOrCreate } }
