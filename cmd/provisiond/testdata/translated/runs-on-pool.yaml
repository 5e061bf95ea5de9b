# A warm pool of RunsOn: one warm machine, but none at night and at the weekend.
# Not supported: a smaller reserve at the weekend.
run: pool
home: {url: "https://10.0.0.5:8443"}
providers:
  aws:
    ec2: {region: eu-west-3}
systems:
  hub:
    github: {scope: acme, repositories: [app], tokenFile: github-token}
groups:
  small-x64:
    shape: {image: 123456789012/ubuntu24-full-x64-*, instanceType: t3.micro, diskGB: 30}
    jobs:
      labels: ["pool=small-x64"]
      max: 20
      reserve: 2
      warm:
        - {count: 1, days: [mon, tue, wed, thu, fri], from: "06:00", to: "22:00", zone: Europe/Paris}
