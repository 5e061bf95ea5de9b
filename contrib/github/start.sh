# shellcheck shell=sh
# This script starts GitHub's runner. Its argument is the directory in which the runner is unpacked. The
# runner reads its name, its labels and its secret from ACTIONS_RUNNER_INPUT_JITCONFIG.
#
# The script is part of the spec of a group, so any change of a command replaces all machines. Boot
# removes the comment lines.
fail() { printf 'cannot start the runner: %s\n' "$1" >&2; exit 1; }
[ -x "$1/run.sh" ] || fail "$1 has no run.sh that this user may run"
# run.sh would refuse too, but then exit with 0.
[ "$(id -u)" != 0 ] || [ -n "$RUNNER_ALLOW_RUNASROOT" ] || fail 'it refuses root; set PHONEHOME_USER or RUNNER_ALLOW_RUNASROOT=1'
command -v pgrep >/dev/null || fail 'the probe needs pgrep'
# The runner writes its secret and its work into its own directory. A copy belongs to this user, and no
# other machine on the same host shares it.
mkdir -p runner && cp -R "$1/." runner && cd runner || exit
exec ./run.sh
