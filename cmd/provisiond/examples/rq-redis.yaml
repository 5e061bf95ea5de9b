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
    command: [sh, -c, 'exec redis-server --bind "$SWACTOR_HOST" --protected-mode no --appendonly yes --appendfsync always']
    healthCommand: [sh, -c, 'redis-cli -e -h "$SWACTOR_HOST" ping']
  default: # the name of the queue
    needs: [broker]
    command:
      - sh
      - -c
      - |
        # A worker that has exited while Redis was away is still registered, and RQ would refuse its name.
        redis-cli -e -h "$SWACTOR_HOSTS_BROKER" del "rq:worker:$AGENT_NAME" || exit
        # Without Redis, a worker exits before the process of its job. That process inherits the lock, so this
        # script can wait for it. Otherwise a drain would end the job.
        setsid flock --no-fork working rq worker --with-scheduler --url "redis://$SWACTOR_HOSTS_BROKER" --name "$AGENT_NAME" default &
        # The scheduler, which starts delayed jobs, has to stop first. An idle worker would wait a second for it, and lose a
        # job that came meanwhile. pkill finds only the scheduler, because a job gets a process group of its own at its start.
        trap 'while pkill --parent $! --pgroup $! --older 1 --runstates R,S,D; do sleep 0.2; done; kill $!' TERM
        while wait $!; status=$?; kill -0 $! 2>/dev/null; do :; done # a signal ends a wait early
        # A worker that was killed leaves its scheduler behind, which has the lock too.
        kill -TERM -$! 2>/dev/null
        flock working true
        exit $status
    env:
      PYTHONPATH: /srv/app # the directory of your jobs' code
    jobs: {max: 4, idleTime: 10m}
