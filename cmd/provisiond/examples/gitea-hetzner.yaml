# Up to 20 runners for Gitea on Hetzner Cloud. Two stay warm during working hours.
run: ci
home: {url: "https://fleet.example.com:8443"}
providers:
  hz:
    hetzner: {tokenFile: hcloud-token, sshKey: ops}
systems:
  git:
    gitea: {url: "https://git.example.com", scope: acme, tokenFile: gitea-token}
groups:
  linux:
    shape: {image: "123456", instanceType: cx33, region: fsn1}
    jobs:
      labels: [linux]
      max: 20
      billedPer: 1h
      warm:
        - {count: 2, days: mon-fri, from: "08:00", to: "19:00", zone: Europe/Berlin}
