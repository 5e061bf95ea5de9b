apiVersion: example.com/v1
kind: Fleet
metadata:
  name: web
spec:
  replicas: 2
  command: [sleep, "1000000"]
