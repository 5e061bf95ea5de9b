# SkyPilot's example of a training job on two machines.
# Not supported: a machine type by its GPU.
version: 3
run: resnet
home: {url: "https://10.0.0.5:8443"}
providers:
  aws:
    ec2: {region: us-west-2, address: private}
groups:
  train:
    count: 2
    membership: gang
    task: {maxDuration: 12h}
    shape: {image: ami-0a1b2c3d, instanceType: p3.2xlarge}
    userDataFile: setup.sh
    command:
      - sh
      - -c
      - exec torchrun --nnodes 2 --node-rank "$SWACTOR_INDEX" --master-addr "${SWACTOR_HOSTS_TRAIN%%,*}" /srv/train.py
