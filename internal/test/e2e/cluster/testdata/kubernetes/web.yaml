# A server of which one pod has to run at all times. Each pod records its start and its end in the file "web".
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      hostNetwork: true
      volumes: [{name: test, hostPath: {path: TEST_DIR}}]
      containers:
        - name: web
          image: local.invalid/busybox:1
          volumeMounts: [{name: test, mountPath: /test}]
          command: [/bin/sh, -c, 'trap "echo down >>/test/web; exit" TERM; echo up >>/test/web; /bin/sleep 999999 & wait']
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web}
spec:
  minAvailable: 1
  selector: {matchLabels: {app: web}}
