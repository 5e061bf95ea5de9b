# The keys and defaults that 8c218144 has added. No provider answers, so no group gets a machine.
version: 2
run: lab
home: {url: "https://fleet.invalid", listen: "@home"}
page: {listen: "@page"}

providers:
  aws: {ec2: {region: eu-west-1}, userDataFile: setup}

systems:
  cluster: {slurm: {mungeKeyFile: munge.key}}
  queue: {command: {survey: [echo, "0"]}}

groups:
  db: {count: 1, membership: quorum, healthCommand: ["true"], command: [member], bootTimeout: 2h, shape: {image: ami-0a1b2c3d, instanceType: t3.small}}
  pair: {count: 2, membership: quorum, healthCommand: ["true"], command: [member], shape: {image: ami-0a1b2c3d, instanceType: t3.small}}
  shards: {count: 3, membership: quorum, healthCommand: ["true"], command: [member], leaveCommand: [move, --all], shape: {image: ami-0a1b2c3d, instanceType: t3.small}}
  web: {count: 1, command: [serve], readyCommand: [ping, "it's"], userDataFile: setup, shape: {image: ami-0a1b2c3d, instanceType: t3.small}}
  plain: {count: 1, command: [serve], shape: {image: ami-0a1b2c3d, instanceType: t3.small}}
  cache: {count: 0, sidecar: true, command: [cache], shape: {image: ami-0a1b2c3d, instanceType: t3.small}}
  train: {count: 0, membership: gang, task: {maxRestarts: 1, maxDuration: 12h, successPolicy: leader}, billedPer: 1h, needs: [cache], command: [train], shape: {image: ami-0a1b2c3d, instanceType: t3.small}}
  nodes: {jobs: {system: cluster, node: "CPUs=8", max: 5}, shape: {image: ami-0a1b2c3d, instanceType: t3.small}}
  mail: {needs: [web], command: [worker], jobs: {system: queue, max: 5, maxExits: 2, warm: 1, keepWarm: true}, shape: {image: ami-0a1b2c3d, instanceType: t3.small}}
