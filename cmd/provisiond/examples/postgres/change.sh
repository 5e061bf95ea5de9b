#!/bin/sh
# This is the change command. A machine leaves the list only once it no longer exists, so a standby whose upstream has left
# has the last copy, and takes over. That is either a successor whose primary is gone, or an old primary whose successor
# is gone. A primary that is merely off stays in the list, and is never replaced by this script.
# shellcheck source-path=SCRIPTDIR source=common.sh
. "$SWACTOR_FILES/common.sh"

# is_silent ADDRESS fails if a server answers there, even with a refusal.
is_silent() {
	answer=0
	pg_isready -q -h "$1" -U postgres --timeout 5 || answer=$?
	[ "$answer" = 2 ]
}

lock_role
[ -e "$state/upstream" ] || exit 0
read_upstream
others=$(other_members)
listed=$(echo "$others" | awk -v attempt="$upstream_attempt" '$1 == attempt { print $2 }')
[ "$listed" != "$upstream" ] || exit 0

# The copy may still succeed, and this script has to run again then.
[ -d "$data" ] || fail "the source of the copy has moved or is gone, and start.sh has yet to notice"
[ -e "$data/standby.signal" ] || exit 0

if is_primary "$SWACTOR_HOST"; then
	# leave.sh was interrupted just before the shutdown. Nothing has been handed over, so its next run can begin anew.
	rm -f "$data/standby.signal"
	sync "$data"
	exit 0
fi

if [ -n "$listed" ]; then
	# The upstream has come back from a reboot with another address.
	is_standby "$SWACTOR_HOST" || fail "the server does not answer"
	write_upstream "$upstream_attempt" "$listed"
	restart_server
	exit 0
fi

# After provisiond's store was restored from a backup, the list may lack a machine that still runs, so the upstream also has
# to be silent three times in a row. A machine that has just been destroyed gets half a minute for that. After it, this
# script succeeds without a promotion, because it would otherwise be repeated until the upstream happens to reboot.
silences=0 deadline=$(($(date +%s) + 30))
while [ "$silences" -lt 3 ]; do
	if is_silent "$upstream"; then
		silences=$((silences + 1))
	elif [ "$(date +%s)" -lt "$deadline" ]; then
		silences=0
	else
		echo "the list lacks the upstream, but a server answers at $upstream, so this one stays a standby" >&2
		exit 0
	fi
	sleep 1
done

# A new successor may already be listed, but it has no data yet. Any other member could have newer data than this one.
while read -r _ address member_state; do
	[ -n "$address" ] || continue
	if [ "$member_state" != starting ] || ! is_silent "$address"; then
		fail "the upstream is gone, but the member at $address may have newer data; promote one of the two yourself"
	fi
done <<LIST
$others
LIST

# The server first replays all the log that it has received. start.sh rebuilds its indexes if that is necessary.
is_true "$SWACTOR_HOST" 'select pg_promote()' || fail "this server has not been promoted yet"
