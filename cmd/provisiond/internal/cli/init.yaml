# The fleet of one provisiond. After a change, run "provisiond plan" and "provisiond reload".
# docs/reference.md has all keys. For a cloud or a job system, start from an example instead,
# as with "provisiond init slurm-ec2" or "provisiond init gitea-hetzner".

# The number of the format of this file.
version: 3

# The name of this fleet. It is in the labels of its machines, so no other service may use it.
run: RUN

# Where machines report. For a cloud, use an address of this host that they can reach.
# TLS needs no set-up: the first start creates a CA certificate, and each machine gets it.
home: {url: "https://127.0.0.1:8443"}

# The status page and the metrics. The first start generates a password for them, and says where it is.
page: {listen: "127.0.0.1:8480"}

# Send the end of the agent's log if a boot fails. A log may hold secrets, so this is off.
# showBootLog: true

providers:
  here: {local: {}} # processes on this computer, which needs sh and curl

groups:
  # A fixed number of machines, which each run a command.
  worker:
    count: 2
    command: [sleep, "86400"]
