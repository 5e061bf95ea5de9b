#!/bin/sh
# Starts an RQ worker for the queues in its arguments. It imports its jobs from this directory.
rq worker --with-scheduler --name "$AGENT_NAME" "$@" &
# The scheduler starts delayed jobs. It has to stop first: an idle worker would wait a second for it, and lose a job
# that came meanwhile. pkill finds only the scheduler, because a job gets a process group of its own at its start.
trap 'while pkill --parent $! --pgroup 0 --older 1 --runstates R,S,D; do sleep 0.2; done; kill $!' TERM
while wait $!; status=$?; kill -0 $! 2>/dev/null; do :; done # a signal ends a wait early
exit "$status"
