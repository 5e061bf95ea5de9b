# shellcheck shell=sh
# This script starts GitHub's runner. Its argument is the directory in which the runner is unpacked. The
# runner reads its name, its labels and its secret from ACTIONS_RUNNER_INPUT_JITCONFIG.
#
# The script is part of the spec of a group, so any change of a command replaces all machines. Boot
# removes comment lines and blanks. The rest must not grow, because a group may have filled vast.ai's limit.
fail(){ echo "$1">&2; exit 1; }
[ -x "$1/run.sh" ] || fail "cannot run $1/run.sh"
# run.sh would refuse too, but then exit with 0.
[ "$(id -u)$RUNNER_ALLOW_RUNASROOT" != 0 ] || fail "run.sh refuses root: set PHONEHOME_USER"
# The probe needs pgrep. hash says so if it is not found.
hash pgrep || exit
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
[ -d .used ] && rm -rf _work
exec ./run.sh
