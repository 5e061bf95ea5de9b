# Runs the agent and waits for it. This is a script of its own, after common.sh.
d=$1 work=$2
cd "$d" || exit
if ! mkdir lock 2>/dev/null; then # the agent was started or canceled already
	[ -e unit ] && [ ! -e cancelled ] || exit 0
	rm -f pid exit stdout.pipe stderr.pipe # systemd starts it again
fi
[ ! -e unit ] || note || exit
mkfifo stdout.pipe stderr.pipe || exit
for stream in stdout stderr; do
	[ -e $stream.1 ] || { : >$stream.1 && ln -s $stream.1 $stream; } || exit
	env -i PATH="$PATH" sh ./log $stream <$stream.pipe &
done
# The agent's own process records its ID. If this shell did, the agent could join, or outlive this
# shell, without a record.
SWACTOR_JOIN_TOKEN_FILE=$d/token sh -c 'echo $$ >pid.new && mv pid.new pid; cd "$1" && exec sh "$2"' \
	sh "$work" "$d/agent" </dev/null >stdout.pipe 2>stderr.pipe &
wait $!
status=$?
echo "$status" >exit.new && mv exit.new exit
exit "$status"
