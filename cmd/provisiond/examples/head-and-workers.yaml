# A head and three workers that need it, as with Ray, Dask or Spark. A web server stands in for the head. The
# machines are processes of this computer, which needs python3.
#
#   provisiond run
#   provisiond logs worker-0 -f
#   provisiond reload head    # after an edit of head/server.py
version: 3
run: head-and-workers
home: {url: "https://127.0.0.1:8443"}
providers:
  here: {local: {}}
groups:
  head:
    count: 1
    files: head # this directory is copied to the machine
    command: python3 server.py
    healthCommand: curl -fsm 5 "http://$SWACTOR_HOST:8786"
  worker:
    count: 3
    needs: [head]
    # It exits when its head is gone, as many real workers do. It starts again, on the same machine, once there is a new head.
    command: while curl -fsSm 5 "http://$SWACTOR_HOSTS_HEAD:8786"; do sleep 5; done
