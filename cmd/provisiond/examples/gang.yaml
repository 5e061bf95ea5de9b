# Four ranks that start and stop together, and run for ever. For a job that ends, take the example task.
# The machines are processes of this computer.
#   provisiond run
#   provisiond logs train -f
version: 3
run: gang
home: {url: "https://127.0.0.1:8443"}
providers:
  here: {local: {}}
groups:
  train:
    count: 4
    membership: gang
    files: gang
    command: ./rank.sh
