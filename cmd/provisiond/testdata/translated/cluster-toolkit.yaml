# The Slurm example of Google's cluster-toolkit. The type of disk takes a second provider.
# Not supported: gVNIC, and a new machine for each job.
run: hpc
home: {url: "https://10.0.0.5:8443"}
providers:
  google:
    gce: {project: acme-hpc, subnet: hpc, noPublicAddress: true}
  balanced: # only for the type of its disks
    gce: {project: acme-hpc, subnet: hpc, noPublicAddress: true, diskType: pd-balanced}
systems:
  cluster: {slurm: {}}
groups:
  debug:
    provider: google
    shape: {image: projects/acme-hpc/global/images/family/slurm, instanceType: n2-standard-2, zone: us-central1-a}
    jobs: {node: CPUs=2 RealMemory=7000, max: 4, idleTime: 5m}
  compute:
    provider: google
    shape: {image: projects/acme-hpc/global/images/family/slurm, instanceType: c2-standard-60, zone: us-central1-a}
    jobs: {node: CPUs=60 RealMemory=230000, max: 20, idleTime: 1s}
  h3:
    provider: balanced
    shape: {image: projects/acme-hpc/global/images/family/slurm, instanceType: h3-standard-88, zone: us-central1-a}
    jobs: {prefix: h3-, node: CPUs=88 RealMemory=340000, max: 20, idleTime: 1s}
