# shellcheck shell=sh
# This script starts slurmd under the shim, on a machine that has nothing of the cluster. Its argument is the
# text of the prolog.
#
# The script and the prolog are part of the spec of a group, so any change of a command replaces all machines.
# BootConfiglessPortable removes the comment lines of this file.
set -e
for program in munged slurmd sinfo pgrep; do
	command -v $program >/dev/null || { echo "cannot start slurmd: $program is not installed" >&2; exit 1; }
done
: "${MUNGE_KEY:?}" "${SLURM_CONF_SERVER:?}"

# The install of the Rust coreutils fails if it reads from a pipe and the target exists, and the package munge always
# leaves a key. See https://github.com/uutils/coreutils/issues/12407.
rm -f /etc/munge/munge.key
# printf is built into the shell, so the key is on no command line. The package has started munged with a random key.
printf %s "$MUNGE_KEY" | base64 -d | install -m 400 -o munge -g munge /dev/stdin /etc/munge/munge.key
unset MUNGE_KEY
systemctl restart munge

# slurmd fetches slurm.conf, but not the scripts that it names.
[ -e /etc/slurm/hosts-prolog ] || printf %s "$1" | install -D /dev/stdin /etc/slurm/hosts-prolog

# Boot in cloud.go explains the limit, -b and -N.
# shellcheck disable=SC3045 # dash, bash and BusyBox all have -l
ulimit -l unlimited || :
hostname "$AGENT_NAME"
exec slurmd -D -b -N "$AGENT_NAME" --conf-server "$SLURM_CONF_SERVER"
