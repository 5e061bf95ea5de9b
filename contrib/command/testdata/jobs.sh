#!/bin/sh
# "jobs.sh length|survey|enroll|drain|remove" is a job system in the working directory. A job is a file in queue.
# An agent makes agents/NAME/open, and takes a job by moving it there. A drain renames that directory, which
# keeps later jobs out.
set -eu
agent=agents/$AGENT_NAME
has_job() { [ -n "$(find "$1" -type f)" ]; }
length() { find queue -type f | wc -l; }
case $1 in
length) length ;;
survey)
	printf '{"agents": {'
	comma=
	for dir in agents/*; do
		[ -d "$dir" ] || continue
		state=offline
		[ ! -d "$dir/open" ] || state=idle
		! has_job "$dir" || state=busy
		printf '%s"%s": "%s"' "$comma" "${dir#agents/}" "$state"
		comma=,
	done
	printf '}, "waiting": %s}\n' "$(length)"
	;;
enroll) mkdir "$agent" && echo "REGISTRATION=$agent" ;;
drain)
	[ ! -d "$agent/open" ] || mv "$agent/open" "$agent/closed"
	[ ! -d "$agent" ] || ! has_job "$agent" || exit 115
	;;
remove) rm -rf "$agent" ;;
esac
