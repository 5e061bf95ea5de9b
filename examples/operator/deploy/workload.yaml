# Local machines would end with their pod. So first give the operator a provider for your cloud, and then set the image and the URL.
apiVersion: apps/v1
kind: Deployment
metadata: {name: fleets, namespace: fleet-system}
spec:
  replicas: 2
  # Only the leader listens, so a standby is never ready. A rollout must not wait for one, nor fail because of one.
  strategy:
    rollingUpdate: {maxUnavailable: 100%, maxSurge: 0}
  progressDeadlineSeconds: 2147483647
  selector:
    matchLabels: {app.kubernetes.io/name: fleets}
  template:
    metadata:
      labels: {app.kubernetes.io/name: fleets}
    spec:
      serviceAccountName: fleets
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: operator
          image: registry.example.com/fleets:v1
          args: ["-url=https://fleets.example.com:8443/home", "-listen=:8443", "-metrics=:8080"]
          ports:
            - {name: machines, containerPort: 8443}
            - {name: metrics, containerPort: 8080}
          readinessProbe:
            tcpSocket: {port: machines}
            periodSeconds: 2
          livenessProbe:
            tcpSocket: {port: metrics}
          resources:
            requests: {cpu: 100m, memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
---
# The machines trust only the operator's own certificate, so the load balancer has to pass TCP through. They keep the URL with
# which they were rented, so give it a name that can outlive this Service.
apiVersion: v1
kind: Service
metadata: {name: fleets, namespace: fleet-system}
spec:
  type: LoadBalancer
  selector: {app.kubernetes.io/name: fleets}
  ports:
    - {name: machines, port: 8443, targetPort: machines}
