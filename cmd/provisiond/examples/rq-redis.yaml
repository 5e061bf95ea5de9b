# A Redis, and up to 4 workers for its RQ queue "default". The machines are processes of this computer, which needs
# Linux, Redis and RQ. Redis has no password here, so on a cloud let only this host and the workers reach its port.
# Tested with RQ 1.13 and Redis 7.0, through a restart of Redis, a new broker and a teardown, each during a job.
#
#   provisiond run
#   rq enqueue --url "redis://$(provisiond hosts broker | cut -d ' ' -f 1)" time.sleep %60
version: 3
run: rq-redis
home: {url: "https://127.0.0.1:8443"}
providers:
  here: {local: {}}
systems:
  queue:
    command:
      survey: [sh, -c, 'exec ./rq.sh survey -h "$SWACTOR_HOSTS_BROKER"']
      remove: [sh, -c, 'exec ./rq.sh remove -h "$SWACTOR_HOSTS_BROKER"']
groups:
  broker:
    # The queue is on this machine's disk, so it is a quorum of one, which only "provisiond drain -force broker-0"
    # replaces. The running jobs then finish, but the new broker has neither their results nor the waiting jobs.
    count: 1
    membership: quorum
    command: redis-server --bind "$SWACTOR_HOST" --protected-mode no --appendonly yes --appendfsync always
    healthCommand: redis-cli -e -h "$SWACTOR_HOST" ping
  default: # the name of the queue
    needs: [broker]
    files: rq-redis-worker # add the code of your jobs to this directory
    command: ./start.sh default
    jobs: {max: 4, idleTime: 10m}
