# A queue of ParallelCluster for MPI. The launch template has the placement group, EFA and one thread for each core.
run: air
home: {url: "https://10.0.0.5:8443"}
providers:
  aws:
    ec2: {region: us-east-1, subnet: subnet-0a1b2c3d, sshKey: admin, launchTemplate: "mpi:3"}
systems:
  cluster: {slurm: {}}
groups:
  queue:
    shape: {image: "resolve:ssm:/images/slurm", instanceType: c5n.18xlarge, interruptible: true}
    userDataFile: setup.sh
    jobs: {prefix: queue-dy-compute-c5n18xlarge-, firstNumber: 1, node: CPUs=36 RealMemory=186000, max: 10, idleTime: 5m}
