# Up to 20 runners for Gitea on Hetzner Cloud. Two stay warm during working hours.
# Not tried: this example has met neither Hetzner nor a real runner.
#
# Edit:   home.url, sshKey (the name of a key in your project), and the url and the scope of Gitea.
# Save:   an API token of Hetzner that may write as hcloud-token, and an access token of Gitea as gitea-token.
# Ports:  the machines must reach port 8443 of this host, Gitea, and the internet. Nothing connects to them.
version: 3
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
    shape: {image: debian-12, instanceType: cpx32, region: nbg1}
    userDataFile: install-gitea.sh
    jobs:
      labels: ["linux:docker://node:22"]
      max: 20
      billedPer: 1h
      warm:
        - {count: 2, days: mon-fri, from: "08:00", to: "19:00", zone: Europe/Berlin}
