# The example of TestFlows' runners for Hetzner.
# Not supported: a second job on a paid server, and types and images from labels.
run: runners
home: {url: "https://10.0.0.5:8443"}
maxSpendPerHour: 10 # stands for ten machines in all
providers:
  hz:
    hetzner: {tokenFile: hcloud-token, sshKey: admin}
systems:
  hub:
    github: {scope: acme/app, tokenFile: github-token}
groups:
  default:
    shape: {image: ubuntu-22.04, instanceType: cpx11}
    userDataFile: setup.sh
    capacity: {alternatives: [{name: one, pricePerHour: 1}]}
    jobs: {labels: [self-hosted], max: 10, offlineTime: 2m}
  standby:
    shape: {image: ubuntu-22.04, instanceType: cpx21}
    userDataFile: setup.sh
    capacity: {alternatives: [{name: one, pricePerHour: 1}]}
    jobs: {labels: [self-hosted, type-cpx21], requires: [type-cpx21], max: 10, warm: 3, offlineTime: 2m}
