# shellcheck shell=sh
# This script starts Gitea's runner under the shim. The service has encoded the labels and the
# credentials, so the shell only copies them. Boot removes the comment lines.
set -e

# Jobs get a directory of their own, apart from the files that phonehome keeps in the working directory.
dir=${GITEA_RUNNER_DIR:-$HOME}/$AGENT_NAME
mkdir -p "$dir"
cd "$dir"
(umask 077 && printf '%s\n' "$GITEA_RUNNER_JSON" >.runner)
unset GITEA_RUNNER_JSON GITEA_RUNNER_TOKEN

# At SIGTERM the runner waits a year for its job, so only the group's MaxJobTime limits a drain. A cache
# would not outlive the machine. In YAML, a quote within quotes is doubled.
work=$(printf '%s/work' "$PWD" | sed "s/'/''/g")
printf "runner: {shutdown_timeout: 8784h}\ncache: {enabled: false}\nhost: {workdir_parent: '%s'}\n" "$work" >runner.yaml

# act_runner is the former name of the program.
runner=gitea-runner
if ! command -v $runner >/dev/null && command -v act_runner >/dev/null; then runner=act_runner; fi
exec $runner daemon --config runner.yaml
