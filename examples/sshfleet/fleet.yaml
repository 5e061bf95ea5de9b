# An example fleet. You can edit it while "sshfleet up" runs. The README explains
# the format.
groups:
  - groupId: trainer
    role: trainer
    count: 2
    rollout: {maxUnavailable: 1} # or surge: 1, if a host is free for one more node
    provider: ssh
    shape:
      image: trainer:v1 # passed to the agent as SSHFLEET_IMAGE, beside SSHFLEET_HOST; a change replaces the nodes of the group
      providerLabels:
        disk: fast # only hosts with this label are used
        sshfleet/cleanup: rm -rf ~/scratch # a command that runs when a claim ends; put no secrets here
    boot:
      verifyCommands:
        - test -x "$(command -v sshfleet)"
        - mkdir -p ~/scratch
      startSwactorCommand: sshfleet agent # must be installed on the host
      env:
        SWACTOR_LOG: info
    swarmJoin:
      joinTokenRef: join-token # the name of the secret, not its value

  - groupId: worker
    role: worker
    count: 1
    rollout: {maxUnavailable: 1}
    provider: ssh
    shape:
      image: worker:v1
    boot:
      startSwactorCommand: sshfleet agent
