# A file without the keys of a cluster. no-cluster.json has the shape that the release before those keys made of it.
run: lab
home: {url: "https://127.0.0.1:8443"}
providers: {here: {local: {}}}
groups:
  head: {count: 1, command: [head, "it's"], env: {A: b}}
  cache: {count: 2, command: [cache], readyCommand: [test, -e, "a 'file'"], rollout: {maxUnavailable: 1}}
  spot: {count: 8, command: [train], capacity: {alternatives: [{name: a, shape: {zone: a}}, {name: b, shape: {zone: b}}]}}
