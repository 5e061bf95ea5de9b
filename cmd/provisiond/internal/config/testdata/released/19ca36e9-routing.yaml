run: lab
home: {url: "https://@home", interval: 500ms}
page: {listen: "@page"}
providers: {here: {local: {}}}
systems: {git: {gitea: {url: "@gitea", scope: acme, tokenFile: token}}}
groups:
  small: {command: [sleep, "900"], jobs: {labels: [linux], max: 1}}
  large: {command: [sleep, "900"], jobs: {labels: [linux], max: 1}}
