# Starts a job in the background, unless the node takes no more. The record of the job
# is written before the look for "draining", and drain.sh does both in the other order.
# So no job begins unseen.
know_boot
trap 'rm -f "$d/jobs/$id" "$d/job.$id"' EXIT
held && mkdir -p "$d/jobs" && echo "$boot" >"$d/jobs/$id" || exit
if [ -e "$d/draining" ]; then
	echo draining
	exit
fi
if problem=$(agent_gone); then
	printf 'gone %s\n' "$problem"
	exit
fi
put_file "job.$id" "$(cat "$d/env" 2>/dev/null)
$job" && put_file job 'sh "$1"; rm -f "$1" "$2"' && cd "$work" || exit
set -- env "$mark" sh "$d/job" "$d/job.$id" "$d/jobs/$id"
if [ -e "$d/unit" ]; then # logind may end the processes of a login
	# See start.sh for OOMPolicy and the name. systemd before 243 would refuse the setting.
	[ -z "$(systemctl show -p DefaultOOMPolicy)" ] || set -- -p OOMPolicy=continue "$@"
	as_root systemd-run --quiet --unit="job-swactor-$id" --collect --same-dir --uid="$(id -un)" --setenv=PATH="$PATH" \
		-p KillMode=process -p StandardOutput=null -p StandardError=null "$@" || exit
else
	"$@" </dev/null >/dev/null 2>&1 &
fi
trap - EXIT
echo started
