#!/bin/sh
# "celery.sh QUEUE [OPTION...]" prints how many tasks of a Celery queue in Redis need a worker now.
# The options are those of redis-cli, such as "-h HOST". Tested with Celery 5.2 and 5.6, and Redis 7.0.
#
# The length of the list QUEUE would not do. It lacks the tasks with a priority and those of a lost machine. And it
# has the tasks with a countdown, which an idle worker puts back when it stops, so each idleTime would cost a new machine.
set -eu
visibility_timeout=3600 # in seconds, the same as in your broker_transport_options
queue=${1:?usage: celery.sh QUEUE [OPTION...]}
shift

exec redis-cli -e "$@" eval '
	local queue, now, waiting = ARGV[1], tonumber(redis.call("time")[1]), 0

	-- unixTime converts a time such as 2026-03-01T09:30:00.25+01:00. The Lua of Redis has no calendar.
	local function unixTime(text)
		local year, month, day, hour, minute, second = text:match("^(%d+)-(%d+)-(%d+)T(%d+):(%d+):(%d+)")
		local sign, zoneHours, zoneMinutes = text:match("([+-])(%d%d):(%d%d)$")
		local zone = sign and (sign .. "1") * (zoneHours * 3600 + zoneMinutes * 60) or 0
		-- These years begin in March, so that a leap day is their last day.
		local months = year * 12 + month - 3
		local years = math.floor(months / 12)
		local leapDays = math.floor(years / 4) - math.floor(years / 100) + math.floor(years / 400)
		local days = years * 365 + leapDays + math.floor((months % 12 * 153 + 2) / 5) + day - 719469
		return days * 86400 + hour * 3600 + minute * 60 + second - zone
	end

	-- A message without an eta is due. So is an unreadable message, because only a worker can discard it.
	local function isDue(read)
		local hasEta, eta = pcall(function() return unixTime(read().headers.eta) end)
		return not hasEta or eta <= now
	end

	-- Redis serves no other client meanwhile. So once 1000 tasks are due, the others count without being read.
	local function countList(key)
		local length, seen = redis.call("llen", key), 0
		while seen < length and waiting < 1000 do
			for _, text in ipairs(redis.call("lrange", key, seen, seen + 999)) do
				seen = seen + 1
				if isDue(function() return cjson.decode(text) end) then waiting = waiting + 1 end
			end
		end
		waiting = waiting + length - seen
	end

	-- Each priority has a list. Its name has the default separator, or the colon that many applications set.
	countList(queue)
	for priority = 1, 9 do
		countList(queue .. "\6\22" .. priority)
		countList(queue .. ":" .. priority)
	end

	-- The tasks of a lost machine stay unacknowledged. After the timeout, a worker has to queue them again.
	for _, tag in ipairs(redis.call("zrangebyscore", "unacked_index", 0, now - ARGV[2])) do
		local message, _, routingKey = unpack(cjson.decode(redis.call("hget", "unacked", tag) or "[]"))
		if routingKey == queue and isDue(function() return message end) then waiting = waiting + 1 end
	end
	return waiting' 0 "$queue" "$visibility_timeout"
