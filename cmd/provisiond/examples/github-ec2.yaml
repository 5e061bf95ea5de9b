# Up to 30 runners for GitHub Actions on spot machines of EC2, registered by a GitHub App.
# Not tried: this example has met neither AWS nor GitHub.
#
# Edit:   home.url, the region, the scope, the repositories, appId, and the image, which is an AMI of Debian 12.
# Save:   the private key of the App as github-app.pem.
# Allow:  attach iam-policy.json to the user or role of this service. It covers all instances of the account.
# Ports:  the machines must reach port 8443 of this host, and the internet. Nothing connects to them.
version: 3
run: actions
home: {url: "https://10.0.0.5:8443"}
providers:
  aws:
    ec2: {region: us-east-1}
systems:
  hub:
    github:
      scope: acme
      repositories: [app, site]
      appId: 123456
      appKeyFile: github-app.pem
groups:
  linux:
    shape: {image: ami-0a1b2c3d, instanceType: m7i-flex.large, interruptible: true, diskGB: 30}
    userDataFile: install-github.sh
    jobs: {labels: [self-hosted, linux], max: 30}
