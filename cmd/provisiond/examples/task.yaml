# A job that ends: two ranks work for three seconds, and their machines are given back. The machines are processes of this computer.
#   provisiond run -until-done          prints the output of the job, and exits with its status
#   provisiond run -until-done -retry   runs it again, as a change of task/train.sh does
#   cat results/train/latest/0/*        shows what the first rank has written
version: 3
run: task
home: {url: "https://127.0.0.1:8443", interval: 1s} # machines report more often than by default, so that a short job ends soon
providers:
  here: {local: {}}
groups:
  train:
    count: 2
    membership: gang # without this line, each machine works and restarts alone
    task:
      maxRestarts: 3
      maxDuration: 1h
      collect: [result.txt] # the files and directories that come back from each machine
      outputs: results # where they arrive on this computer, instead of the state directory
    files: task # for your own project, write "."; what git ignores stays on this computer
    shell: bash
    command: ./train.sh
