# shellcheck shell=sh disable=SC2034,SC2154 # it follows program.sh, and shares the variables
# This part prepares a try: it has the files installed, and runs the setup unless that counts as done.

setup_file=./.swactor-setup      # the files and the words of the last setup that has succeeded, until another one begins
former_file=./.swactor-setup-was # the same from then on, by which an undo is known
inputs_file=./.swactor-inputs    # a line NAME=HASH for each input of that setup
waived_file=./.swactor-waived    # exists if that setup has failed when it was repeated for an undo
busy_file=./.swactor-preparing   # exists until a try has come to its command; has text on a founder that has never got so far

noted_inputs=- # the names that $inputs_file is known to have

cannot_install=74 # an exit status from sysexits.h
apt_file=$home/.swactor-apt.conf # lets the apt of a setup wait for an upgrade that begins meanwhile
apt_locks='/var/lib/dpkg/lock-frontend /var/lib/dpkg/lock /var/lib/apt/lists/lock /var/cache/apt/archives/lock'

# names_setup FILE
names_setup() { [ "$(cat "$1" 2>/dev/null)" = "$program_files $program_setup" ]; }

is_set_up() { [ -z "$program_setup" ] || names_setup "$setup_file"; }

# retire_setup comes before anything that may undo the work of the last setup. A full disk may refuse the new name.
retire_setup() { [ ! -e "$setup_file" ] || { mv -f "$setup_file" "$former_file" || rm -f "$setup_file"; sync .; }; }

# print_input NAME keys the hash with the credential of the machine, because the value may be a secret.
print_input() {
	sum=$({ echo "$header" && eval "unset $1; export $1 $program_env $given_secrets; printf %s \"\${$1+=}\$$1\""; } | sha256)
	echo "$1=${sum%% *}"
}

has_same_inputs() {
	[ ! -e "$inputs_file" ] || while read -r input; do
		[ "$input" = "$(print_input "${input%=*}")" ] || return 1
	done <"$inputs_file"
}

# write_inputs NAMES keeps the hashes that it has. A new name gets that of its present value, so adding it repeats nothing.
write_inputs() {
	[ -n "$1" ] || [ -s "$inputs_file" ] || return 0
	for name in $1; do grep -s "^$name=" "$inputs_file" || print_input "$name"; done | replace "$inputs_file"
}

# follow_inputs follows an answer. After a reboot, it has no secrets to hash until the command starts.
follow_inputs() {
	[ "$swactor_inputs" != "$noted_inputs" ] && [ -n "$release" ] && [ -z "$preparing" ] || return 0
	[ -n "$given_secrets" ] || [ ! -e "${prefix}secrets" ] || return 0
	write_inputs "$(print_input_names)" && noted_inputs=$swactor_inputs
}

# print_input_names may add those that the service no longer knows, because the removal of a variable is a change too.
# shellcheck disable=SC2086 # one line for each name
print_input_names() {
	{ printf '%s\n' $swactor_inputs && has_rule all-inputs && sed 's/=.*//' "$inputs_file" 2>/dev/null; } | sort -u
}

# compare_inputs is only for a new release, which comes in turn. After a crash or a power cut, all machines would
# repeat their setup at once.
compare_inputs() { (eval "$hooks_words" && given_secrets=$secrets && has_same_inputs) || retire_setup; }

# note_preparation precedes the start of a try. A founder stays one until its command starts, however often its setup does.
note_preparation() {
	[ ! -s "$busy_file" ] || [ -n "$served" ] || founding=1
	[ -n "$release" ] && ! { is_installed && is_set_up; } || return 0
	preparing=1
	true >>"$busy_file"
	[ -n "$started" ] || [ "$founding" != 1 ] || { echo founder >"$busy_file" && sync "$busy_file"; }
}

# prepare is the beginning of a try, and runs in its first process. It exits at a failure.
prepare() {
	[ -n "$program_command" ] || fail_try "$cannot_install" "the program $command_of is no longer on the disk"
	enter_program
	is_set_up || retire_setup
	install_files || fail_try "$cannot_install" "the files cannot be installed"
	is_set_up || set_up
	[ ! -e "$busy_file" ] || { rm -f "$busy_file" && sync .; }
}

# fail_try STATUS REASON
fail_try() {
	say "$2"
	exit "$1"
}

# set_up syncs all disks, because a setup that counts as done must not lose its work to a power cut.
#
# A setup such as "mkdir data" works only once. So if it fails in an undo, the health check decides; see note_pass.
set_up() {
	rm -f "$waived_file"
	if run_setup; then
		note_built
		inputs=${swactor_inputs:-$(sed 's/=.*//' "$inputs_file" 2>/dev/null)} # a reboot may have had no answer yet
		rm -f "$former_file" "$inputs_file"
		write_inputs "$inputs"
		sync
		printf %s "$program_files $program_setup" | replace "$setup_file"
	elif names_setup "$former_file" && has_same_inputs; then
		say "the setup has failed with status $code, but it has succeeded here before, so the command starts anyway"
		mark "$waived_file"
	else
		fail_try "$code" "the setup has failed"
	fi
}

is_waived() { [ -n "$program_setup" ] && [ -z "$preparing" ] && [ -e "$waived_file" ]; }

# accept_setup follows a good check, so that not every later start repeats a setup that was waived.
accept_setup() { ! is_waived || [ ! -e "$former_file" ] || mv -f "$former_file" "$setup_file"; }

# run_setup sets $code at a failure. Many images upgrade their packages just after the first boot, so it waits for that.
# It never repeats the setup, which may have a step that must run only once.
run_setup() {
	apt_polls=0
	! apt_is_busy || say "apt is locked, so the setup waits until it is free"
	while apt_is_busy; do sleep "$pause"; done
	(
		export DEBIAN_FRONTEND="${DEBIAN_FRONTEND-noninteractive}"
		[ -n "$APT_CONFIG" ] || ! echo 'DPkg::Lock::Timeout "1800";' >"$apt_file" || export APT_CONFIG="$apt_file"
		eval "become_leader $program_setup"
	) && return
	code=$?
	return 1
}

# apt_is_busy gives up after half an hour. It only reads the table of locks, so it gets in nobody's way.
# shellcheck disable=SC2086 # one word for each file
apt_is_busy() {
	inodes=$(stat -c ':%i ' $apt_locks)
	[ -n "$inodes" ] && [ $((apt_polls += 1)) -le 360 ] && grep -qF "$inodes" /proc/locks
} 2>/dev/null

# await_preparation takes the place of the first check. Its end wakes the loop.
await_preparation() {
	polls=0
	while [ -e "$busy_file" ] && runs "$pid"; do
		if [ $((polls += 1)) -le 50 ]; then sleep 0.1; else sleep 1; fi
	done
}

follow_preparation() {
	runs "$prober" || prober=
	[ ! -e "$busy_file" ] || return 0
	dismiss "$prober"
	preparing='' age=0 sessions="$sessions $pid" # only the command leads that session
	begin_checks
}

