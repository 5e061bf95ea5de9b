# Every key but store, which TestDatabase has. The providers and job systems refuse all calls, so nothing is rented.
run: Lab_2-a
state: var/state
home: {url: "https://fleet.invalid:8443/fleet/", listen: "@home", tls: files, certFile: tls/cert.pem, keyFile: "@dir/tls/key.pem", interval: 30s}
page: {listen: "@page", passwordFile: token}
maxSpendPerHour: 12.5
showBootLog: true

providers:
  here: {local: {}, userDataFile: setup.sh}
  own: {command: {program: [./rent.sh, north], reads: [image, instanceType, zone], get: true, shell: true}}
  aws:
    ec2:
      region: eu-west-1
      subnet: subnet-0a1b2c3d
      zoneSubnets: {eu-west-1a: subnet-1a1b2c3d}
      securityGroups: [sg-0a1b2c3d]
      instanceProfile: runners
      sshKey: ops
    userDataFile: cloud.yaml
  hz: {hetzner: {tokenFile: token, sshKey: ops, networks: [1], firewalls: [2, 3], url: "@refuser"}}
  vast: {vastai: {tokenFile: token, url: "@refuser"}}

systems:
  cluster: {slurm: {}}
  git: {gitea: {url: "@refuser", scope: acme, tokenFile: token, webhookSecretFile: token}}
  hub: {github: {url: "@refuser", scope: acme, repositories: [app, site], runnerGroup: 2, appId: 123, appKeyFile: app.pem, webhookSecretFile: token}}
  app: {github: {url: "@refuser", scope: other/app, tokenFile: token}}

groups:
  web:
    count: 0
    command: [server, --port, "8080", "it's", ""]
    readyCommand: [sh, -c, "test -e 'a b'"]
    env: {CACHE_SIZE: 20G, PHONEHOME_USER: www}
    userDataFile: cloud.yaml
    provider: aws
    shape: {image: ami-0a1b2c3d, instanceType: m7i.large, region: eu-west-1, zone: eu-west-1a, diskGB: 40, providerLabels: {team: ci}}
    rollout: {maxUnavailable: 1, surge: 25%, minReadySeconds: 60, haltAfter: 4}
    health: {toleranceSeconds: 600, maxAgeSeconds: 86400, keepFailedSeconds: 3600}
    capacity:
      spread: true
      returnAfterSeconds: 600
      keepStandIns: true
      alternatives:
        - {name: spot, pricePerHour: 0.1, shape: {interruptible: true, maxPricePerHour: 0.35}}
        - {name: on-demand, pricePerHour: 0.3, rank: 1}
  gpu:
    count: 0
    command: [train]
    provider: vast
    shape: {image: pytorch, diskGB: 40, gpuName: RTX 4090, minGPURAMMB: 24000, minDownMbps: 100, minUpMbps: 10, minReliability: 0.9, requireVerified: true}
    capacity: {alternatives: [{name: any, pricePerHour: 1, shape: {maxPricePerHour: 1}}]}
  slurm-1:
    provider: own
    shape: {image: node, instanceType: large}
    capacity: {alternatives: [{name: any, pricePerHour: 1}]}
    jobs: {system: cluster, node: "CPUs=8 RealMemory=31000 Gres=gpu:1", prefix: cpu, max: 50, maxJobTime: 48h}
  gitea-2:
    provider: aws
    shape: {image: ami-0a1b2c3d, instanceType: m7i.large}
    capacity: {alternatives: [{name: any, pricePerHour: 1}]}
    secretFiles: {REGISTRY_PASSWORD: token}
    jobs: {system: git, labels: [linux, large], requires: [large], max: 9, warm: 1, reserve: 2, idleTime: 5m, offlineTime: 10m, zeroAfter: 12h}
  gitea-1:
    capacity: {alternatives: [{name: cheap, provider: hz, shape: {image: debian-12, instanceType: cx33}, pricePerHour: 0.02}]}
    jobs:
      system: git
      labels: [linux]
      max: 20
      billedPer: 1h
      warm: # at any time, the largest count is 3
        - {count: 3, days: mon-sun, from: "08:00", to: "19:00", zone: Europe/Berlin}
        - {count: 3, from: "19:00", to: "08:00", zone: Europe/Berlin}
        - {count: 1}
  github-1:
    provider: hz
    shape: {image: debian-12, instanceType: cx33}
    capacity: {alternatives: [{name: any, pricePerHour: 1}]}
    jobs: {system: hub, labels: [linux], max: 2}
  github-own:
    provider: here
    command: [./run.sh]
    capacity: {alternatives: [{name: any, pricePerHour: 1}]}
    jobs: {system: app, labels: [linux], max: 2}
