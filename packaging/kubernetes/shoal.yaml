# An agent on each node, and `shoal pods` alongside it. docs/integrations/kubernetes.md explains both, and creates the Secret.
# Before `kubectl apply -f shoal.yaml`, set `join` and the two lines `image`.
#
# First check that nothing on the nodes uses UDP port 7946, as MetalLB and Docker Swarm do. This DaemonSet has the highest
# priority, so it would evict MetalLB's speaker from every node. It also takes ports 8500 and 8600. "Check the ports" in
# docs/integrations/kubernetes.md has the commands, and moves gossip to another port.
apiVersion: v1
kind: Namespace
metadata:
  name: shoal
  labels:
    # The agent needs the network and two directories of its node.
    pod-security.kubernetes.io/enforce: privileged
---
# GKE admits pods of the class system-node-critical only in a namespace with a quota for that class. This quota has no limit:
# https://kubernetes.io/docs/concepts/policy/resource-quotas/#limit-priority-class-consumption-by-default
apiVersion: v1
kind: ResourceQuota
metadata:
  name: critical-pods
  namespace: shoal
spec:
  scopeSelector:
    matchExpressions:
      - { scopeName: PriorityClass, operator: In, values: [system-node-critical] }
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
    # The kubelet restarts a container that exits, so the node would join again right after `shoal leave`.
    exit_after_leave = false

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
          image: localhost/shoal:0.9.0-x86_64
          args: [agent]
          env:
            - { name: SHOAL_NODE, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }
            - { name: SHOAL_BIND, valueFrom: { fieldRef: { fieldPath: status.hostIP } } }
            # With IPv6, write [$(SHOAL_BIND)].
            - { name: SHOAL_HTTP, value: "$(SHOAL_BIND):8500" }
            - { name: SHOAL_DNS, value: "$(SHOAL_BIND):8600" }
          # The scheduler can only see a conflict on the host network if the ports are declared.
          ports:
            - { name: gossip, containerPort: 7946, protocol: UDP }
            - { name: http, containerPort: 8500, protocol: TCP }
            - { name: dns, containerPort: 8600, protocol: UDP }
            - { name: dns-tcp, containerPort: 8600, protocol: TCP }
          lifecycle:
            # Announces a restart. SIGTERM alone would make the agent leave, with all instances of the node.
            preStop:
              exec: { command: [shoal, stop] }
          # Fails until the agent has reached a member, so a wrong `join` or key stops a rollout at the first node.
          # A liveness or startup probe would restart the process that idles after `shoal leave`.
          readinessProbe:
            exec: { command: [shoal, status, --ready] }
            timeoutSeconds: 5
          resources:
            requests: { cpu: 10m, memory: 32Mi }
          securityContext:
            # The kubelet creates the node's directories for root.
            runAsUser: 0
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            # If the node has had Shoal's package, they belong to the user `shoal` instead.
            capabilities: { drop: [ALL], add: [DAC_OVERRIDE] }
          volumeMounts:
            - { name: configuration, mountPath: /etc/shoal, readOnly: true }
            - { name: secrets, mountPath: /run/secrets/shoal, readOnly: true }
            - { name: data, mountPath: /var/lib/shoal }
            - { name: socket, mountPath: /run/shoal }
        - name: pods
          image: localhost/shoal:0.9.0-x86_64
          args: [pods]
          env:
            - { name: NODE_NAME, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }
          resources:
            requests: { cpu: 10m, memory: 32Mi }
          securityContext:
            # The agent's socket belongs to root.
            runAsUser: 0
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: socket, mountPath: /run/shoal }
      volumes:
        - { name: configuration, configMap: { name: shoal } }
        - { name: secrets, secret: { secretName: shoal, defaultMode: 256 } } # 0400
        # The next agent starts with the registrations of this one.
        - { name: data, hostPath: { path: /var/lib/shoal, type: DirectoryOrCreate } }
        - { name: socket, hostPath: { path: /run/shoal, type: DirectoryOrCreate } }
