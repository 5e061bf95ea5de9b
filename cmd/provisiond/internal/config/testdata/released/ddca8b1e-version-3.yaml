# The keys and defaults that ddca8b1e has added. No provider answers, so no group gets a machine.
version: 3
run: lab
home: {via: ssh, listen: "@home"}
page: {listen: "@page"}

providers:
  aws: {ec2: {region: eu-west-1}}

systems:
  queue: {command: {survey: echo 0}}

groups:
  web:
    count: 2
    shape: {image: ami-0a1b2c3d, instanceType: t3.small}
    files: app
    ignore: ["**/*.log", "!.config"]
    env: {RATIO: 1.10, DEBUG: true, NAME: "it's", PHONEHOME_USER: app}
    setup: |
      ./configure
      make
    command: serve --port "$PORT"
    readyCommand: [ping, 8080]
    needs: [db]
    changeCommand: reload && echo done
  db: {count: 3, membership: quorum, command: member, healthCommand: check, leaveCommand: move --all, shape: {image: ami-0a1b2c3d, instanceType: t3.small}}
  pinned: {count: 1, inPlace: false, files: app, command: serve, shape: {image: ami-0a1b2c3d, instanceType: t3.small}}
  train: {count: 0, membership: gang, maxRest: 5m, task: {maxDuration: 2d}, command: train, shape: {image: ami-0a1b2c3d, instanceType: t3.small}}
  render: {task: {maxDuration: never, outputs: results, maxOutputsGB: 2, keepFor: 15m}, needs: [db], files: app, setup: make, command: render, shape: {image: ami-0a1b2c3d, instanceType: t3.small}}
  mail: {files: app, setup: make, command: worker, jobs: {max: 5}, shape: {image: ami-0a1b2c3d, instanceType: t3.small}}
