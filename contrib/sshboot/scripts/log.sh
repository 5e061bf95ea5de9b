# Copies its input to the files $1.1, $1.2 and so on, of 2 to 4 MiB each. It keeps the
# first, which has the join, and the last two. $1 is a link to the last. This is a script
# of its own.
#
# It reads until the input ends, and drops what it cannot write. Otherwise the agent would
# get SIGPIPE while it shuts down, or when the disk is full.
trap '' TERM HUP INT
n=$(readlink "$1")
n=${n##*.}
while :; do
	file=$1.$n
	true >>"$file" || file=/dev/null
	# Unlike head, dd writes at once what it has read.
	case $(dd bs=8k count=256 2>&1 >>"$file") in "0+0 "*) break ;; esac
	if [ $(($(wc -c <"$file") + 0)) -ge 2097152 ] && true >"$1.$((n + 1))" && ln -sf "$1.$((n + 1))" "$1"; then
		[ "$n" -le 2 ] || rm -f "$1.$((n - 1))"
		n=$((n + 1))
	fi
done
rm -f "$1.pipe"
