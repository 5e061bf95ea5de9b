# shellcheck shell=sh
# This script starts GitHub's runner. Its argument is the directory in which the runner is unpacked. The
# runner reads its name, its labels and its secret from ACTIONS_RUNNER_INPUT_JITCONFIG.
#
# The script is part of the spec of a group, so any change of a command replaces all machines. Boot
# removes the comment lines. Keep the rest short, because it shares vast.ai's limit with the user's variables.
fail() { echo "$1" >&2; exit 1; }
[ -x "$1/run.sh" ] || fail "$1 has no run.sh for this user"
# run.sh would refuse too, but then exit with 0.
[ "$(id -u)" != 0 ] || [ "$RUNNER_ALLOW_RUNASROOT" ] || fail "run.sh refuses root; set PHONEHOME_USER"
command -v pgrep >/dev/null || fail "the probe needs pgrep"
# Otherwise run.sh exits with 0 if GitHub refuses the runner's version. With this, the status is 7.
export ACTIONS_RUNNER_RETURN_VERSION_DEPRECATED_EXIT_CODE=1
# The runner writes its secret and its work into its own directory. Caches are found only under the same
# path, but phonehome's default directory has another name on each machine. So the runner stays in place
# there, or else is copied to the home directory. Local machines choose their directory, and get a copy in it.
#
# mkdir succeeds only once, so machines that share a disk never share a runner.
case ${PHONEHOME##*/} in phonehome-*)
	[ -w "$1/run.sh" ] && mkdir "$1/.used" && cd "$1" && exec ./run.sh
	mkdir ~/runner && ln -s ~/runner .
esac
mkdir -p runner && cp -R "$1/." runner && cd -P runner || exit
# If another machine has run in place, the copy has the files of its job.
[ ! -d .used ] || rm -rf _work
exec ./run.sh
