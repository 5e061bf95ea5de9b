At: "2000-01-01T00:15:01Z"
Backup:
- data:
    log: H4sIAAAAAAAA/5yUT2gcVRzHmW2aFBEpVWvFovGptDazmZ03M7uTEUHTtJrQxLZJCLSG8mbmt7tjZuZN3nvTrISBtYe2+K8XoRIRvFhoPKhQ6MVbRYMYRPBQPHkwNhAK4kUEUZmZZKNlTbO9LN/H+/7+vM/vt/OY48dcAFMEkOAMUVgcKkQICCLBpe5CV9ezf32xr43H8akzIz1ZaH60dv3Xj5dX+rpaqruwq3nu/KdLj+w/c7v2aJvYKmUBEVJ3Yecvf+55q10HIXVBCYol6VJhR+9zs5+c/nxpbPJve/HD6Ztw4J3ZN3+6pejXakuwb/XI28NdUnfPfdJDXU8c8oFwSEsUDWNGOA3MBCGzNScg0AD8um/Uy36aVlGf2rP+yKLaHxRL/QK4eHrvAZkD5x4Nt5XjYM+hnv7mlzevL1xaXulTZT5HHEHZtmJxK05vLl24/EGaodxSL0iDzcXfriy+u7zS943UvHLj66upvPjeH89sQUvdHq1Ch7RUBW/Swv1BUe2clqrge6alKvjftM5/dmshp7Wh/ofWtRv0lS1o4e3R2tEhLaxom7S0/qCIO6eFFS2nde6Ni53SwoqGW3F6S5VbKqW1uvD71TtoPdzY/dX+NrQY9X0aCyWQTt2d1s67OrqlXdL9zZ/XLmf1d+/AEi6sTbf7wPA6iUD6oTCPMoWsecTicNhFFtoaApJRDUJgRHg0RBaWUY3ROOLIOj2fyyxJgGTk0DgUyNLkzRpeQGqALIQSGdmUCmTNJzLic4QFI9QL8+M6lNTPY5b5VZQk04mMKPNqmQ3RuRBYKiKfOJAKnzrrTSFRh14ODgPRO+eJem96nhwe6iUDJtFKA26xVDZIUTftStGsknLRNDTs4pKNq6qGkiRtSRAmIH2JXhk6ciJ6zXx5cJz0KRPDwVSfMXIY4hNwciYwxkajkalTL2n18fjo5PMouf39hYOvtuGdbqxPBCiaXVGJbdi26pg6GEa1WsaEDLiG65plA1dMt6KaBEpQwVVNt/VyxTHLhmqCqRumow9I70udjOo/A/FCFxrIKsko/ZemY+hoNAgaETgC3GO05jnEH6MuZLlRkuw9+7j64B3v5hE40reFrN3tNJv60zIbCzWPguyHOHUvBN66ymve634lMgogsIFlCYeHUreMxgBcjqww9n0Zjeb3dS/KLw/ni1yS0aDn++AeTzevJKNjQM7CRtAU8cRRyl50XQacI6tKfA4yGhc0mvACyBa6JKMJwmc2QsY9FxzCWt5R0jgJPPcdZ7TGSJBbkyRJku8eWP3xnwEA44CY0lAIAAA=
    state: eyJmb3JtYXQiOjEsImZvdW5kZWQiOiJhOThhMzA5ZC0wNjVhLTQ4YjctOGZhNi04NTMyZDIwYjJmMTMiLCJ1aWQiOiJhOThhMzA5ZC0wNjVhLTQ4YjctOGZhNi04NTMyZDIwYjJmMTMiLCJvd25lciI6IlJPNEpSNlZOSzJEWE9GSlVSQVZZN1ZGMk9UIiwibGVhc2UiOjMwMDAwMDAwMDAwLCJzZXF1ZW5jZSI6MTE3fQ==
  metadata:
    annotations:
      provisioning.swactor.io/confirm-new: a98a309d-065a-48b7-8fa6-8532d20b2f13
      provisioning.swactor.io/kind: Fleet.example.com
    generation: 118
    name: fleets-store
    namespace: ops
    resourceVersion: "125"
    uid: a98a309d-065a-48b7-8fa6-8532d20b2f13
Fleet:
  metadata:
    annotations:
      provisioning.swactor.io/owner: f09aa960-e751-4123-9ce4-d7bc671d59ca
      provisioning.swactor.io/run: run-55ktcx2rtaaqgcmaexe2yl5h6l
    finalizers:
    - provisioning.swactor.io/machines
    generation: 1
    name: a
    namespace: team
    resourceVersion: "38"
    uid: f09aa960-e751-4123-9ce4-d7bc671d59ca
  spec:
    count: 3
  status:
    conditions:
    - lastTransitionTime: "2000-01-01T00:01:03Z"
      message: the cluster is as desired
      observedGeneration: 1
      reason: Available
      status: "True"
      type: Ready
    - lastTransitionTime: "2000-01-01T00:01:03Z"
      message: ""
      observedGeneration: 1
      reason: Available
      status: "False"
      type: Reconciling
    - lastTransitionTime: "2000-01-01T00:00:30Z"
      message: ""
      observedGeneration: 1
      reason: Available
      status: "False"
      type: Stalled
    observedGeneration: 1
    readyReplicas: 3
    replicas: 3
Later:
- metadata:
    generation: 1
    labels:
      provisioning.swactor.io/witness: a98a309d-065a-48b7-8fa6-8532d20b2f13
    name: fleets-store-reached-118
    namespace: ops
    resourceVersion: "127"
    uid: 5cb5ff3b-c6f6-41a2-96a7-54bc382b53bd
Machines:
- attempt: 1
  node: m-0
  run: run-55ktcx2rtaaqgcmaexe2yl5h6l
- attempt: 2
  node: m-1
  run: run-55ktcx2rtaaqgcmaexe2yl5h6l
- attempt: 3
  node: m-2
  run: run-55ktcx2rtaaqgcmaexe2yl5h6l
