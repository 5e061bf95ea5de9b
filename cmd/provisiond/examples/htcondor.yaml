# Up to 50 execute nodes of HTCondor on EC2, with 4 CPUs each. Run the service on the access point, as a user who
# may drain nodes and sign tokens. The image needs HTCondor with your pool's configuration, and a copy of htcondor.sh.
# The script was tried with HTCondor 23.9 and 25.14 on local machines, and not on EC2. No automatic test runs it.
#
# Allow:  attach iam-policy.json to the user or role of this service. It covers all instances of the account.
# Ports:  the machines must reach port 8443 of this host. They and the hosts of your pool must reach each other on 9618.
version: 3
run: htc
home: {url: "https://10.0.0.5:8443"}
providers:
  aws:
    ec2: {region: eu-west-1, subnet: subnet-0a1b2c3d, securityGroups: [sg-0a1b2c3d]}
systems:
  pool:
    command:
      survey: [./htcondor.sh, survey]
      enroll: [./htcondor.sh, enroll]
      drain: [./htcondor.sh, drain]
      remove: [./htcondor.sh, remove]
groups:
  cpu:
    shape: {image: ami-0a1b2c3d, instanceType: m7i.xlarge}
    command: [/usr/local/bin/htcondor.sh, agent]
    jobs: {max: 50, perMachine: 4}
