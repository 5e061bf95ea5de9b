# dstack's fleet with EFA, and its task that runs MPI from rank 0.
# Not supported: workers that start first, a machine type by its GPU, a container, and a fleet that stays for the
# next task: another command rents new machines.
version: 3
run: nccl
home: {url: "https://10.0.0.5:8443"}
providers:
  aws:
    ec2: {region: us-west-2, address: private, launchTemplate: efa}
groups:
  mpi:
    count: 2
    membership: gang
    task: {maxDuration: 1h, successPolicy: leader}
    shape: {image: ami-0a1b2c3d, instanceType: p5.48xlarge}
    env: {NCCL_DEBUG: INFO}
    command:
      - sh
      - -c
      - |
        [ "$SWACTOR_INDEX" = 0 ] || exec sleep infinity
        exec mpirun --host "$SWACTOR_HOSTS_MPI" --oversubscribe -N 8 /opt/benchmark
