# As few keys as possible, so that the defaults show.
run: lab
home: {url: "https://@home"}
page: {listen: "@page"}
providers:
  own: {command: {program: [sh, -c, "echo []"]}}
systems:
  cluster: {slurm: {}}
  git: {gitea: {url: "@refuser", scope: acme, tokenFile: token}}
  hub: {github: {url: "@refuser", scope: acme/app, tokenFile: token}}
groups:
  worker: {count: 0, command: [work]}
  slurm: {jobs: {system: cluster, node: CPUs=1, max: 1}}
  github: {jobs: {system: hub, labels: [linux], max: 1}}
  gitea: {jobs: {system: git, labels: [linux], max: 1}}
