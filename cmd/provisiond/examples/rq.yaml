# Up to 4 workers for the RQ queue "default". rq.sh lists them, so the service knows which have a job.
# Tested with RQ 1.13 and 2.4 and Redis 7.0, through a rollout under a full queue, a crash of the service and a lost machine.
# The machines are processes on this computer, which needs Linux. For real ones, change the provider, home.url and the
# address of Redis, and give the group a shape. docs/queues.md explains the rest.
version: 3
run: rq
home: {url: "https://127.0.0.1:8443"}
providers:
  here: {local: {}}
systems:
  queue:
    command:
      survey: [./rq.sh, survey]
      remove: [./rq.sh, remove]
groups:
  default: # the name of the queue
    # The scheduler starts delayed jobs. It has to stop first: an idle worker would wait a second for it, and lose a job
    # that came meanwhile. pkill finds only the scheduler, because a job gets a process group of its own at its start.
    command: [sh, -c, 'rq worker --with-scheduler --name "$AGENT_NAME" default &
      trap "while pkill --parent $! --pgroup 0 --older 1 --runstates R,S,D; do sleep 0.2; done; kill $!" TERM;
      while wait $!; status=$?; kill -0 $! 2>/dev/null; do :; done; exit $status']
    env:
      RQ_REDIS_URL: redis://127.0.0.1:6379
      PYTHONPATH: /srv/app # the directory of your jobs' code
    jobs: {max: 4, idleTime: 10m}
