# An example fleet with two groups of machines, which are processes on this
# computer. Edit it while "localfleet up" runs. The README explains the format.
groups:
  - groupId: trainer
    role: trainer
    count: 2
    rollout: {surge: 1, haltAfter: 3} # a new image replaces one node after another, and halts if it does not work
    provider: process
    shape:
      image: trainer:v1 # change it while the fleet runs
      diskGB: 40
    boot:
      sshUser: root
      verifyCommands:
        - test -n "$LOCALFLEET_IMAGE"
      env:
        SWACTOR_LOG: info
    swarmJoin:
      joinTokenRef: join-token # the name of a secret, not the secret itself

  - groupId: worker
    role: worker
    count: 4
    rollout: {surge: 1, haltAfter: 3}
    provider: process
    shape:
      image: worker:v1
