# Runs a command on a host for machines. Its processes, mounts and network are separate
# from those of this computer, and end with the command. The network has no route out.
set -eu
hierarchy=$(findmnt -n -f -t cgroup2 -o TARGET)
GUEST_CGROUP=$(mktemp -d -p "$hierarchy$(sed -n 's/^0:://p' /proc/self/cgroup)" guests.XXXXXX)
export GUEST_CGROUP
trap 'find "$GUEST_CGROUP" -depth -type d -delete' EXIT
trap 'exit 1' INT TERM
# The inner shell stays until the end, because it is the first process and adopts others.
setpriv --pdeathsig KILL unshare --mount --net --pid --fork --kill-child --mount-proc sh -euc '
	mount -t tmpfs tmpfs /run
	ip link set lo up
	ip link add guests address 02:00:00:00:00:01 type bridge
	ip address add "$GUEST_HOST/24" dev guests
	ip link set guests up
	"$@" || exit' host "$@"
