# The keys that 029b608a has added. No provider answers, so no group gets a machine.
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
    gitignore: true
    shell: bash
    env: {VERSION: "1"}
    setupInputs: [VERSION]
    setup: |
      source ./configure
      make
    command: MODE=fast serve --config <(print-config) # gets exec after its assignment
    healthCommand: "[[ -e ready ]]"
    needs: [db]
    changeCommand: reload | tee log
    changeInTurn: true
  db: {count: 3, membership: quorum, shell: bash, command: "member &", healthCommand: cd data, shape: {image: ami-0a1b2c3d, instanceType: t3.small}}
  render: {task: {maxDuration: never, outputs: results, collect: ["*.model"]}, needs: [db], shell: bash, command: render, shape: {image: ami-0a1b2c3d, instanceType: t3.small}}
  mail: {files: app, gitignore: true, shell: bash, setup: make, command: worker, jobs: {max: 5}, shape: {image: ami-0a1b2c3d, instanceType: t3.small}}
