# Up to 50 Slurm nodes on EC2, named cpu0 to cpu49. docs/slurm.md has the lines for slurm.conf.
# Not tried on AWS. It has run jobs on Debian 12 in containers, behind a stand-in for EC2.
#
# Edit:   home.url, the region, the subnet, the security group, and the image, which is an AMI of Debian 12.
# Save:   a copy of /etc/munge/munge.key as munge.key, which only the user of this service may read.
# Allow:  attach iam-policy.json to the user or role of this service. It covers all instances of the account.
# Ports:  the machines must reach port 8443 of this host, port 6817 of slurmctld, and Debian's mirrors.
#         slurmctld, the other nodes and each host that runs srun must reach port 6818 of the machines.
#         The machines also connect back to srun, on any port unless slurm.conf has a SrunPortRange.
version: 3
run: hpc
home: {url: "https://10.0.0.5:8443"}
providers:
  aws:
    ec2:
      region: eu-west-1
      subnet: subnet-0a1b2c3d
      securityGroups: [sg-0a1b2c3d]
systems:
  cluster: {slurm: {mungeKeyFile: munge.key}}
groups:
  cpu:
    shape: {image: ami-0a1b2c3d, instanceType: m7i.2xlarge}
    userDataFile: install-slurm.sh
    jobs:
      node: CPUs=8 RealMemory=31000
      max: 50
      maxJobTime: 48h
