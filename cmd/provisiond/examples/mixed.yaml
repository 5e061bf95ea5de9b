# Slurm, two sizes of CI runners and a fixed group, on two providers and under a spending cap.
# Not tried: this example has met no cloud, no GPU and no real runner. It shows how the keys combine.
#
# Edit:   the addresses, the scope, the prices and the AMIs. Those are Debian 12, and that of gpu also needs its driver.
# Save:   hcloud-token, gitea-token, webhook-secret, page-password, registry-password, and your cluster's munge.key.
# Allow:  attach iam-policy.json to the user or role of this service. It covers all instances of the account.
# Ports:  the machines and Gitea must reach port 8443 of this host, and the machines Gitea and the internet.
#         Slurm needs 6817 on slurmctld, 6818 on the nodes, and the ports of srun. Let only the runners reach 8080 of cache.
version: 3
run: lab
home: {url: "https://fleet.example.com:8443"}
page: {listen: "127.0.0.1:8480", passwordFile: page-password}
maxSpendPerHour: 12.5
providers:
  aws:
    ec2: {region: eu-west-1}
  hz:
    hetzner: {tokenFile: hcloud-token}
systems:
  cluster: {slurm: {mungeKeyFile: munge.key}}
  git:
    gitea: {url: "https://git.example.com", scope: acme, tokenFile: gitea-token, webhookSecretFile: webhook-secret}
groups:
  gpu:
    provider: aws
    shape: {image: ami-0a1b2c3d, instanceType: g6.2xlarge}
    userDataFile: install-slurm.sh
    capacity:
      alternatives: [{name: g6, pricePerHour: 1.1}]
    jobs: {system: cluster, node: "CPUs=8 RealMemory=30000 Gres=gpu:1", max: 8, maxJobTime: 48h}
  small: # a job goes to the first group that fits, so the cheapest comes first
    capacity:
      alternatives:
        - {name: hz, provider: hz, shape: {image: debian-12, instanceType: cpx32}, pricePerHour: 0.06}
        - {name: aws, provider: aws, rank: 1, shape: {image: ami-0e4f5a6b, instanceType: m7i.xlarge}, pricePerHour: 0.23}
    userDataFile: install-gitea.sh
    jobs: {system: git, labels: [linux], max: 20, warm: 1, zeroAfter: 12h}
    secretFiles: {REGISTRY_PASSWORD: registry-password}
  large:
    provider: aws
    shape: {image: ami-0e4f5a6b, instanceType: m7i.4xlarge}
    capacity:
      alternatives: [{name: m7i, pricePerHour: 0.9}]
    userDataFile: install-gitea.sh
    rollout: {surge: 25%, haltAfter: 2}
    jobs: {system: git, labels: [linux, large], requires: [large], max: 4}
  cache:
    provider: hz
    shape: {image: debian-12, instanceType: cpx22}
    capacity:
      alternatives: [{name: cpx22, pricePerHour: 0.03}]
    userDataFile: install-cache.sh
    command: [sh, -c, 'exec varnishd -F -a :8080 -b mirror.example.com:80 -s "file,/var/cache/packages,$CACHE_SIZE"']
    env: {CACHE_SIZE: 20G}
    count: 2
