# Up to 4 Celery workers, scaled by the tasks that are due in their queue in Redis. docs/queues.md explains it.
# Tested with Celery 5.2 and 5.6 and Redis 7.0, through a rollout under a full queue, a crash of the service and a lost machine.
# The machines are processes on this computer, which needs Linux. For real ones, change the provider, home.url and the
# address of Redis, and give the group a shape.
#
# Try:    celery -b redis://127.0.0.1 call tasks.nap
# Edit:   celery-worker/tasks.py, and visibility_timeout in celery.sh if your application sets it.
version: 3
run: celery
home: {url: "https://127.0.0.1:8443"}
providers:
  here: {local: {}}
systems:
  queue:
    command:
      survey: [./celery.sh, celery] # the name of the queue
groups:
  workers:
    files: celery-worker
    # The survey misses the tasks that a worker has fetched ahead, so let it fetch as few as possible.
    command: [celery, -A, tasks, worker, --include=celery_probe, --concurrency=1, --prefetch-multiplier=1]
    env:
      CELERY_WORKER_DISABLE_PREFETCH: "true" # --disable-prefetch of Celery 5.6, in a form that older versions ignore
      CELERY_BROKER_URL: redis://127.0.0.1:6379
    # The probe succeeds while a task holds the lock of celery_probe.py.
    jobs: {max: 4, idleTime: 10m, probe: flock --nonblock --conflict-exit-code 0 working false}
