#!/bin/sh
# "rq.sh survey|remove [OPTION...]" connects provisiond to the RQ queue that has the name of the group.
# The options are those of redis-cli, such as "-h HOST". Start each worker with --name "$AGENT_NAME" and --with-scheduler.
# Tested with RQ 1.13 and 2.4, and Redis 7.0.
set -eu
# In RQ, each priority is a queue. If your workers serve several, name them all here, as in "high default low".
queues=${RQ_QUEUES:-$AGENT_GROUP}
verb=$1
shift
case $verb in
survey) # Redis runs a script in one step, so no job counts both as waiting and as running.
	exec redis-cli -e "$@" eval '
		local now, waiting = redis.call("time")[1], 0
		local states, agents = {idle = "idle", busy = "busy", suspended = "held"}, {}

		-- Only a worker moves a job from a registry to its queue, and it needs a lock for that. While another
		-- worker has the lock, even a dead one, a new machine could not start these jobs.
		local function overdue(registry, lock)
			if redis.call("exists", lock) == 1 then return {} end
			return redis.call("zrangebyscore", registry, 0, now, "limit", 0, 1000)
		end

		local function retriesLeft(id)
			return tonumber(redis.call("hget", "rq:job:" .. id, "retries_left"))
		end

		for queue in ARGV[1]:gmatch("%S+") do
			waiting = waiting + redis.call("llen", "rq:queue:" .. queue)
			-- These are the scheduled jobs that are due. RQ 1.13 keeps the entry of a job that has expired.
			for _, id in ipairs(overdue("rq:scheduled:" .. queue, "rq:scheduler-lock:" .. queue)) do
				waiting = waiting + redis.call("exists", "rq:job:" .. id)
			end
			-- These jobs have had no heartbeat for 90 seconds, so their machines are lost. RQ 1.13 keeps the lock for
			-- 15 minutes after a worker has taken it. RQ 2 writes an entry as JOB:EXECUTION.
			for _, entry in ipairs(overdue("rq:wip:" .. queue, "rq:clean_registries:" .. queue)) do
				local retries = retriesLeft(entry) or retriesLeft(entry:match("^[^:]*")) or 0
				if retries > 0 then waiting = waiting + 1 end
			end
			for _, key in ipairs(redis.call("smembers", "rq:workers:" .. queue)) do
				local name = key:gsub("^rq:worker:", "")
				agents[name] = states[redis.call("hget", key, "state")] or "offline"
			end
		end
		return cjson.encode({waiting = waiting, agents = agents})' 0 "$queues"
	;;
remove) # A worker that exits does this itself, but one whose machine is lost cannot.
	exec redis-cli -e "$@" eval '
		redis.call("del", KEYS[1])
		redis.call("srem", "rq:workers", KEYS[1])
		for queue in ARGV[1]:gmatch("%S+") do
			redis.call("srem", "rq:workers:" .. queue, KEYS[1])
		end' 1 "rq:worker:$AGENT_NAME" "$queues"
	;;
*)
	echo "usage: rq.sh survey|remove [OPTION...]" >&2
	exit 2
	;;
esac
