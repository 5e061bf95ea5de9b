# The keys and values that 85e4f813 has added. No group has a machine, and only the look-up of an image is answered.
run: lab
home: {url: "https://fleet.invalid", listen: "@home"}
page: {listen: "@page"}
requireSetup: true

providers:
  here: {local: {}}
  aws: {ec2: {region: eu-west-1, address: private, launchTemplate: lt-0a1b2c3d4e5f60718}}
  hz: {hetzner: {tokenFile: token, url: "@refuser", address: ipv6}}

systems:
  cluster: {slurm: {mungeKeyFile: munge.key}}
  queue:
    command:
      survey: [echo, '{"waiting": 0, "agents": {}}']
      enroll: [echo, A=b]
      drain: ["true"]
      remove: ["true"]
      secretFiles: {QUEUE_PASSWORD: token}

groups:
  db:
    count: 0
    provider: aws
    shape: {image: "resolve:ssm:/images/db", instanceType: m7i.large}
    membership: quorum
    command: [member, "it's", ""]
    healthCommand: [sh, -c, "test -e 'a b'"]
    changeCommand: [prune, --all]
    env: {CACHE_SIZE: 20G}
    secretFiles: {JOIN_TOKEN: token}
    drainTimeout: 2d
  train:
    count: 0
    provider: aws
    shape: {image: ami-0a1b2c3d, instanceType: p4d.24xlarge}
    membership: gang
    command: [train]
    capacity: {alternatives: [{name: a, shape: {zone: eu-west-1a}}, {name: b, shape: {zone: eu-west-1b}}]}
  head: {count: 0, provider: hz, shape: {image: debian-12, instanceType: cx33}, command: [scheduler], healthCommand: [healthy]}
  worker: {count: 0, provider: here, needs: [head, db, worker], command: [work]}
  packed:
    count: 0
    provider: aws
    shape: {image: ami-0a1b2c3d, instanceType: m7i.large}
    command: [work]
    capacity: {together: true, alternatives: [{name: a, shape: {zone: eu-west-1a}}, {name: b, shape: {zone: eu-west-1b}}]}
  nodes:
    provider: aws
    shape: {image: ami-0a1b2c3d, instanceType: m7i.large}
    jobs: {system: cluster, node: "CPUs=8", prefix: cpu, firstNumber: 1, digits: 3, max: 50, maxJobTime: 2-00:00:00}
  mail:
    provider: here
    command: [worker]
    jobs: {system: queue, max: 5, perMachine: 8, probe: pgrep -x job}
  video:
    provider: here
    command: [worker, --once]
    jobs: {system: queue, max: 5, singleUse: true}
