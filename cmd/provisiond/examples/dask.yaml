# A Dask scheduler, and up to 4 workers that follow its tasks. The machines are processes of this computer, which needs
# Linux and Dask. Dask runs the code of anyone who can connect, so on a cloud keep it in a private network.
# Tested with Dask 2022.12, from zero and back, and through a drain, a new scheduler and a teardown, each during a task.
#
#   provisiond run
#   provisiond hosts scheduler    # then connect with Client("ADDRESS:8786")
#
# The scheduler keeps its tasks in memory. After a restart or on a new machine it has none, so clients submit them again.
version: 3
run: dask
home: {url: "https://127.0.0.1:8443"}
providers:
  here: {local: {}}
systems:
  dask:
    command:
      survey: [sh, -c, 'exec curl -fsS "http://$SWACTOR_HOSTS_SCHEDULER:8787/survey"']
      # A Dask worker drops its tasks at SIGTERM, so it needs a drain.
      drain: [sh, -c, 'status=$(curl -fsS -X POST "http://$SWACTOR_HOSTS_SCHEDULER:8787/drain/$AGENT_NAME") && exit "$status"']
groups:
  scheduler:
    count: 1
    files: dask-scheduler
    command: dask scheduler --host "$SWACTOR_HOST" --port 8786 --dashboard-address "$SWACTOR_HOST:8787" --preload "$SWACTOR_FILES/routes.py"
    healthCommand: curl -fsS "http://$SWACTOR_HOST:8787/health"
  worker:
    needs: [scheduler]
    # It exits when its scheduler is gone, and starts again once there is one.
    command: dask worker "$SWACTOR_HOSTS_SCHEDULER:8786" --name "$AGENT_NAME" --nthreads 1 --local-directory . --no-nanny --no-dashboard
    jobs: {max: 4, perMachine: 1, idleTime: 10m} # perMachine is the number of threads
