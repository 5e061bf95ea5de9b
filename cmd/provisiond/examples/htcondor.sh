#!/bin/bash
# "htcondor.sh survey|enroll|drain|remove" connects provisiond to an HTCondor pool, and "htcondor.sh agent" runs
# an execute node on a machine. It needs jq. It was tried with Debian's packages of HTCondor 23.9 and 25.14.
#
# A machine has one partitionable slot, and calls itself $AGENT_NAME. A place is one CPU with its share of the memory.
set -euo pipefail

cpus=4      # the same as jobs.perMachine
memory=4096 # in MiB
# The collector lists a dead machine for 15 minutes. So a machine reports every $update seconds, and counts as
# offline once it has missed six reports.
update=10
stale=$((6 * update))

survey() {
	# Only the jobs that a new machine could start may rent one, so their requirements are matched against this.
	local machine="[Arch=\\\"X86_64\\\"; OpSys=\\\"LINUX\\\"; Cpus=$cpus; Memory=$memory; Disk=10000000; HasFileTransfer=true]"
	local fits="RequestCpus <= $cpus && eval(strcat(\"[TARGET=$machine; r=\", unparse(Requirements), \"].r\"))"
	local slots jobs
	slots=$(condor_status -constraint PartitionableSlot -af Machine NumDynamicSlots Draining Cpus Memory 'time()-LastHeardFrom')
	jobs=$(condor_q -allusers -constraint "JobStatus==1 && $fits" -af "max({RequestCpus, ceiling(RequestMemory*$cpus/$memory.0)})")
	jq -cn --rawfile slots <(printf %s "$slots") --rawfile jobs <(printf %s "$jobs") \
		--argjson cpus $cpus --argjson memory $memory --argjson stale $stale '
		[$jobs | split("\n")[] | tonumber] as $needs
		| [$slots | split("\n")[] | split(" ") | {
			name: .[0], busy: (.[1] != "0"), closed: (.[2] == "true"), dead: ((.[5] | tonumber) > $stale),
			free: ([(.[3] | tonumber), ((.[4] | tonumber) * $cpus / $memory | floor)] | min)}]
		| {waiting: ($needs | add // 0),
			agents: (map({(.name): (if .dead then "offline" elif .busy then "busy" elif .closed then "offline" else "idle" end)}) | add // {}),
			free: (map(select(.busy and (.closed | not) and .free >= ($needs | min // 0)) | {(.name): .free}) | add // {})}'
}

enroll() {
	local domain token
	domain=$(condor_config_val UID_DOMAIN)
	token=$(condor_token_create -identity "$AGENT_NAME@$domain")
	echo "TOKEN=$token"
}

drain() {
	local address said claimed
	address=$(condor_status -constraint "PartitionableSlot && Machine==\"$AGENT_NAME\" && time()-LastHeardFrom <= $stale" -af MyAddress)
	[ -n "$address" ] || return 0
	if ! said=$(condor_drain "slot1@$AGENT_NAME" 2>&1) && [[ $said != *"already in progress"* ]]; then
		echo "$said" >&2
		return 1
	fi
	claimed=$(condor_status -direct "$address" -constraint DynamicSlot -af Name) # the collector may lag
	[ -z "$claimed" ] || return 115
}

# The job of a lost machine starts again only after its job_lease_duration, which is 40 minutes by default.
remove() {
	printf 'MyType="Query"\nTargetType="Machine"\nRequirements=Machine=="%s"\n' "$AGENT_NAME" | condor_advertise INVALIDATE_STARTD_ADS
}

# make_directories makes the directories that your configuration puts below LOCAL_DIR, such as log/condor in a package.
make_directories() {
	local name path ids owner=()
	if [ "$EUID" = 0 ]; then # the daemons switch to another user, who cannot enter the directory of this script
		_CONDOR_LOCAL_DIR=/var/lib/condor/$AGENT_NAME
		ids=${CONDOR_IDS:-$(condor_config_val CONDOR_IDS 2>/dev/null || echo condor.condor)}
		owner=(-o "${ids%.*}" -g "${ids#*.}")
	fi
	for name in RUN LOG LOCK SPOOL EXECUTE; do
		path=$(condor_config_val $name)
		[ -d "$path" ] || install -d "${owner[@]}" "$path"
	done
}

agent() {
	local dir=$PWD/condor
	mkdir -p "$dir/tokens"
	(umask 077 && echo "${TOKEN:?}" >"$dir/tokens/pool")
	unset TOKEN
	export _CONDOR_LOCAL_DIR=$dir _CONDOR_DAEMON_LIST="MASTER STARTD" _CONDOR_NETWORK_HOSTNAME=$AGENT_NAME
	export _CONDOR_NUM_CPUS=$cpus _CONDOR_MEMORY=$memory _CONDOR_UPDATE_INTERVAL=$update
	export _CONDOR_SEC_TOKEN_DIRECTORY=$dir/tokens _CONDOR_SEC_TOKEN_SYSTEM_DIRECTORY=$dir/tokens
	export _CONDOR_SEC_CLIENT_AUTHENTICATION_METHODS=IDTOKENS _CONDOR_SEC_TOKEN_POOL_SIGNING_KEY_FILE=$dir/key
	export _CONDOR_MAXJOBRETIREMENTTIME=86400 # as jobs.maxJobTime; without it, condor_drain evicts the jobs
	make_directories
	exec condor_master -f
}

case ${1-} in
survey | enroll | drain | remove | agent) "$1" ;;
*)
	echo "usage: htcondor.sh survey|enroll|drain|remove|agent" >&2
	exit 2
	;;
esac
