# Five of the seven runners of a RunsOn file.
# Not supported: its two Windows runners, types by family and CPUs, and a label with the ID of the run.
run: boost
home: {url: "https://10.0.0.5:8443"}
providers:
  aws:
    ec2: {region: us-west-2}
systems:
  hub:
    github: {scope: acme/app, tokenFile: github-token}
groups:
  linux-amd64-cpu:
    shape: {image: 123456789012/linux-amd64-*}
    capacity:
      alternatives:
        - {name: c7i-flex, shape: {instanceType: c7i-flex.4xlarge, interruptible: true}}
        - {name: c7i, shape: {instanceType: c7i.4xlarge, interruptible: true}}
        - {name: c7a, shape: {instanceType: c7a.4xlarge, interruptible: true}}
        - {name: c5, shape: {instanceType: c5.4xlarge, interruptible: true}}
        - {name: c5a, shape: {instanceType: c5a.4xlarge, interruptible: true}}
        - {name: on-demand, rank: 1, shape: {instanceType: c7i.4xlarge}}
    jobs: {labels: ["runner=linux-amd64-cpu"], max: 50}
  linux-amd64-gpu:
    shape: {image: 123456789012/linux-amd64-*, instanceType: g4dn.xlarge}
    jobs: {labels: ["runner=linux-amd64-gpu"], max: 10}
  linux-amd64-mgpu:
    shape: {image: 123456789012/linux-amd64-*, instanceType: g4dn.12xlarge}
    jobs: {labels: ["runner=linux-amd64-mgpu"], max: 4}
  linux-arm64-cpu:
    shape: {image: 123456789012/linux-arm64-*}
    capacity:
      alternatives:
        - {name: c6g, shape: {instanceType: c6g.4xlarge, interruptible: true}}
        - {name: c7g, shape: {instanceType: c7g.4xlarge, interruptible: true}}
    jobs: {labels: ["runner=linux-arm64-cpu"], max: 20}
  linux-arm64-gpu:
    shape: {image: 123456789012/linux-arm64-*, instanceType: g5g.xlarge}
    jobs: {labels: ["runner=linux-arm64-gpu"], max: 4}
