# Up to 30 runners for GitHub Actions on spot machines of EC2, registered by a GitHub App.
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
    shape: {image: ami-0a1b2c3d, instanceType: m7i.large, interruptible: true}
    jobs:
      labels: [self-hosted, linux]
      max: 30
