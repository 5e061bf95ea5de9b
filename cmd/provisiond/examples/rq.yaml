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
    files: rq-worker # add the code of your jobs to this directory
    command: ./start.sh default
    env:
      RQ_REDIS_URL: redis://127.0.0.1:6379
    jobs: {max: 4, idleTime: 10m}
