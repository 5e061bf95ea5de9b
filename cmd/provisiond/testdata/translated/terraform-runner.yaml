# A runner of terraform-aws-github-runner. The launch template has the encrypted gp3 disk and the hop limit.
# Not supported: all repositories of the organization, without a list.
run: platform
home: {url: "https://10.0.0.5:8443"}
providers:
  aws:
    ec2: {region: eu-west-1, instanceProfile: runner, launchTemplate: runner}
systems:
  hub:
    github: {scope: acme, repositories: [app], tokenFile: github-token}
groups:
  ubuntu-platform:
    shape: {image: 099720109477/ubuntu/images/hvm-ssd/ubuntu-jammy-22.04-amd64-server-*, instanceType: c6id.2xlarge, diskGB: 50, interruptible: true}
    env: {PHONEHOME_USER: ubuntu}
    jobs: {labels: [self-hosted, linux, x64, ubuntu-platform], max: 15}
