#!/bin/sh
# This is the health command. A standby is healthy only while it keeps up with a running primary. The service relies on
# that: it destroys the old disk once the successor has stayed healthy without the old server, which only a primary does.
# shellcheck source-path=SCRIPTDIR source=common.sh
. "$SWACTOR_FILES/common.sh"

is_healthy() {
	if is_primary "$SWACTOR_HOST"; then
		is_settled "$SWACTOR_HOST"
	else
		[ -e "$data/standby.signal" ] && read_upstream && keeps_up "$SWACTOR_HOST" "$upstream"
	fi
}

[ -d "$data" ] || fail "the database has yet to be created, copied or restored"

# For a second or two of a hand-over there is no primary. A successor that failed a check then would have to be healthy
# for another 30 seconds, so it tries again. The old member must not, because its reports wait for its check.
for _ in 1 2 3 4 5 6; do
	if is_healthy 2>/dev/null; then exit 0; fi
	[ ! -e "$state/handing-over" ] || fail "this server is handing over"
	sleep 0.5
done
is_healthy || fail "this server is neither a primary that is open to clients, nor a standby that keeps up with one"
