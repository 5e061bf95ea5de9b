#!/bin/sh
# Starts an RQ worker for the queues in its arguments, and waits for its job even if Redis is away.

# A worker that has exited while Redis was away is still registered, and RQ would refuse its name.
redis-cli -e -h "$SWACTOR_HOSTS_BROKER" del "rq:worker:$AGENT_NAME" || exit
# Without Redis, a worker exits before the process of its job. That process inherits the lock, so this
# script can wait for it. Otherwise a drain would end the job.
setsid flock --no-fork working rq worker --with-scheduler --url "redis://$SWACTOR_HOSTS_BROKER" --name "$AGENT_NAME" "$@" &
# The scheduler, which starts delayed jobs, has to stop first. An idle worker would wait a second for it, and lose a
# job that came meanwhile. pkill finds only the scheduler, because a job gets a process group of its own at its start.
trap 'while pkill --parent $! --pgroup $! --older 1 --runstates R,S,D; do sleep 0.2; done; kill $!' TERM
while wait $!; status=$?; kill -0 $! 2>/dev/null; do :; done # a signal ends a wait early
# A worker that was killed leaves its scheduler behind, which has the lock too.
kill -TERM -$! 2>/dev/null
flock working true
exit "$status"
