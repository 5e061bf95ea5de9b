# What the release accepts, although it is at a limit or looks like a mistake. A store keeps such a file, so a later
# release may warn about it, but has to parse it.
run: _234567890123456789012345678901234567890
home: {url: "https://proxy.invalid/agents/x", tls: proxy, listen: "@home", interval: 1s}
page: {listen: "@page"}
providers:
  own: {command: {program: [sh, -c, "echo []"]}}
  unused: {local: {}}
systems:
  cluster: {slurm: {}}
  all: {gitea: {url: "@refuser/git/", scope: "*", tokenFile: token}}
  one: {gitea: {url: "@refuser", scope: a.b/c-d.git, tokenFile: ./token}}
  unused: {github: {url: "@refuser", scope: acme/app, tokenFile: token}}
groups:
  worker:
    provider: own
    count: 0
    command: ["/opt/my app/run", "$HOME", "日本"]
    health: {toleranceSeconds: 3m, keepFailedSeconds: 24h}
    env: &variables # the names are close to those of secrets
      DB_PASS: a
      DB_PASSWD: a
      DB_PWD: a
      PASSPHRASE: a
      PASSWORD_FILE: /run/password
      TOKEN_URL: https://user@tokens.invalid
      TOKENS: "2"
      SECRETS: a
      SECRET_NAME: a
      KEY: a
      SSH_KEY: a
      ACCESS_KEY: a
      APIKEY: a
      AWS_ACCESS_KEY_ID: a
      CREDENTIALS: a
      AUTH: a
      COMMIT: 0123456789abcdef0123456789abcdef01234567
      https_proxy: http://user:password@proxy.invalid:3128
      AGENT_NAME: mine
      PATH: ""
      _lower: "two\nlines"
  copy: {provider: own, count: 0, command: [a], env: *variables, rollout: {maxUnavailable: 100%}}
  slurm-long-name-abcd:
    provider: own
    command: [slurmd]
    jobs: {system: cluster, node: " CPUs=1  Weight=2 ", prefix: a-, max: 5000, maxJobTime: 8760h, offlineTime: 3s}
  gitea-1:
    provider: own
    jobs: {system: all, labels: ["Linux:host", "node:docker://node:22", "a b"], max: 1, idleTime: 1s, maxJobTime: 1s, zeroAfter: 1s}
  gitea-2:
    provider: own
    jobs:
      system: one
      labels: [linux]
      requires: [linux]
      max: 1
      billedPer: 4m
      idleTime: 0s
      warm:
        - {count: 0, days: [Saturday, SUN], zone: UTC}
        - {count: 0, days: "fri–mon, wed", from: "8:00", to: "24:00", zone: America/New_York}
  gitea-3: {provider: own, jobs: {system: one, labels: [linux], max: 1, warm: []}}
