# Up to 4 Celery workers, scaled by the length of their queue in Redis. docs/queues.md explains it.
# Tested with Celery 5.2 and Redis 7.0, through a rollout under a full queue and a crash of the service.
# The machines are processes on this computer. For real ones, change the provider, home.url and the address
# of Redis, and give the group a shape.
version: 2
run: celery
home: {url: "https://127.0.0.1:8443"}
providers:
  here: {local: {}}
systems:
  queue:
    command:
      survey: [redis-cli, -e, llen, celery]
groups:
  workers:
    # Jobs that a worker has fetched ahead are missing from the length, so let it fetch as few as possible.
    command: [celery, -A, tasks, worker, --concurrency=1, --prefetch-multiplier=1]
    env:
      CELERY_BROKER_URL: redis://127.0.0.1:6379
      PYTHONPATH: /srv/app # the directory of your tasks.py
    jobs: {max: 4, idleTime: 10m}
