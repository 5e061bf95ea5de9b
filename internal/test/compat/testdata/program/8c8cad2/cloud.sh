# A program for contrib/command, as a user of the release has written it. Usage: cloud.sh DIR WORD.
# It fails for an unknown word or a missing variable. A machine is a directory.
set -eu
cd "$1"
[ ! -e status ] || [ "$2" != create ] || exit "$(cat status)"
echo "$2 run=$MACHINE_RUN id=$MACHINE_ID" >>calls

# show prints only the two fields that are required, and the address.
show() { printf '{"id": "%s", "label": "%s", "address": "192.0.2.7"}' "$1" "$(cat "$1/MACHINE_LABEL")"; }

case $2 in
create)
	echo >>made
	id=vm$(wc -l <made | tr -d ' ')
	mkdir "$id"
	cat >"$id/stdin"
	for name in RUN ID NAME LABEL UUID IMAGE TYPE REGION ZONE SPOT SHAPE; do
		printenv "MACHINE_$name" >"$id/MACHINE_$name"
	done
	echo "$id"
	;;
list)
	[ ! -e list ] || exec cat list
	comma=
	printf '['
	for id in vm*; do
		[ -d "$id" ] || continue
		printf %s "$comma"
		show "$id"
		comma=,
	done
	echo ']'
	;;
get) echo "[$([ ! -d "$MACHINE_ID" ] || show "$MACHINE_ID")]" ;;
destroy) rm -r "$MACHINE_ID" ;;
*) exit 1 ;;
esac
