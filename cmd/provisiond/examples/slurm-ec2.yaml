# Up to 50 Slurm nodes on EC2, named cpu0 to cpu49. docs/slurm.md has the lines for slurm.conf.
run: hpc
home: {url: "https://10.0.0.5:8443"}
providers:
  aws:
    ec2:
      region: eu-west-1
      subnet: subnet-0a1b2c3d
      securityGroups: [sg-0a1b2c3d]
systems:
  cluster: {slurm: {}}
groups:
  cpu:
    shape: {image: ami-0a1b2c3d, instanceType: m7i.2xlarge}
    jobs:
      node: CPUs=8 RealMemory=31000
      max: 50
      maxJobTime: 48h
