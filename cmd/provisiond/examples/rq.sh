#!/bin/sh
# "rq.sh survey|remove [OPTION...]" connects provisiond to the RQ queue that has the name of the group.
# The options are those of redis-cli, such as "-h HOST". Start each worker with --name "$AGENT_NAME".
# Tested with RQ 1.13 and Redis 7.0.
set -eu
verb=$1
shift
case $verb in
survey) # Redis runs a script in one step, so no job counts both as waiting and as running.
	exec redis-cli -e "$@" eval '
		local states, agents = {idle = "idle", busy = "busy", suspended = "held"}, {}
		for _, key in ipairs(redis.call("smembers", "rq:workers:" .. ARGV[1])) do
			local name = key:gsub("^rq:worker:", "")
			agents[name] = states[redis.call("hget", key, "state")] or "offline"
		end
		return cjson.encode({waiting = redis.call("llen", "rq:queue:" .. ARGV[1]), agents = agents})' 0 "$AGENT_GROUP"
	;;
remove) # A worker that exits does this itself, but one whose machine is lost cannot.
	exec redis-cli -e "$@" eval '
		redis.call("del", KEYS[1])
		redis.call("srem", "rq:workers", KEYS[1])
		redis.call("srem", "rq:workers:" .. ARGV[1], KEYS[1])' 1 "rq:worker:$AGENT_NAME" "$AGENT_GROUP"
	;;
*)
	echo "usage: rq.sh survey|remove [OPTION...]" >&2
	exit 2
	;;
esac
