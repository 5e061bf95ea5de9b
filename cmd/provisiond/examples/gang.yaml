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
    command:
      - sh
      - -c
      - |
        # A real job passes these three to its launcher, and resumes from its last checkpoint.
        rank=$SWACTOR_INDEX first=${SWACTOR_HOSTS_TRAIN%%,*}
        size=$(echo "$SWACTOR_HOSTS_TRAIN" | awk -F, '{print NF}')
        echo "rank $rank of $size starts, and rank 0 is at $first"
        exec sleep 86400
