# A job that records its start and its end, and works until the test lets it finish.
apiVersion: batch/v1
kind: Job
metadata: {name: JOB_NAME}
spec:
  template:
    spec:
      hostNetwork: true
      restartPolicy: Never
      volumes: [{name: test, hostPath: {path: TEST_DIR}}]
      containers:
        - name: job
          image: local.invalid/busybox:1
          volumeMounts: [{name: test, mountPath: /test}]
          command:
            - /bin/sh
            - -c
            - |
              read -r host </proc/sys/kernel/hostname
              echo "node ${host#machine-}" >>/test/began/JOB_NAME
              until [ -e /test/finish/JOB_NAME ]; do /bin/sleep 1; done
              echo "node ${host#machine-}" >>/test/ended/JOB_NAME
