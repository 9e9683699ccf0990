# A service that hosts outside of Kubernetes call through a node port, and that is updated without failed requests.
# Its pods can also query Shoal. They need the Secret `shoal-http-token`, which docs/integrations/kubernetes.md creates.
apiVersion: v1
kind: Service
metadata:
  name: web
  annotations:
    shoal.tags: kubernetes
spec:
  type: NodePort
  # A node's port leads only to the pods of that node.
  externalTrafficPolicy: Local
  selector: { app: web }
  ports:
    - { port: 80, targetPort: http }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
spec:
  replicas: 2
  selector:
    matchLabels: { app: web }
  strategy:
    rollingUpdate: { maxUnavailable: 0 }
  template:
    metadata:
      labels: { app: web }
    spec:
      containers:
        - name: web
          image: nginx:1.31
          ports:
            - { name: http, containerPort: 80 }
          readinessProbe:
            httpGet: { path: /, port: http }
            periodSeconds: 2
          lifecycle:
            # Kubernetes signals a pod at the moment at which it reports its deletion. The pod has to serve until its callers
            # know that: make this longer than the time for which they keep an answer.
            preStop:
              exec: { command: [sleep, "5"] }
          env:
            # The agent of this pod's node, for clients of Consul and of Shoal.
            - { name: HOST_IP, valueFrom: { fieldRef: { fieldPath: status.hostIP } } }
            - { name: CONSUL_HTTP_ADDR, value: "$(HOST_IP):8500" }
            - { name: SHOAL_SOCKET, value: "tcp://$(HOST_IP):8500" }
            - { name: CONSUL_HTTP_TOKEN, valueFrom: { secretKeyRef: { name: shoal-http-token, key: token } } }
            - { name: SHOAL_HTTP_TOKEN, valueFrom: { secretKeyRef: { name: shoal-http-token, key: token } } }
