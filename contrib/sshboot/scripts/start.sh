# Starts the agent, unless it was started before. The lock is taken once, to start
# the agent or to cancel it, and never released. $unit names a unit of systemd, or is empty.

# unit_word quotes a word for a unit file.
unit_word() {
	printf '"%s"' "$(printf '%s\n' "$1" | sed 's/[\\"]/\\&/g; s/%/%%/g')"
}

# spare_units keeps needrestart from restarting agents and jobs after an update of a library,
# as it does unasked on Ubuntu 24.04.
spare_units() {
	[ -d /etc/needrestart/conf.d ] || return 0
	put_file needrestart '$nrconf{override_rc}{qr(^(job-)?swactor-)} = 0;' &&
		as_root install -m 644 "$d/needrestart" /etc/needrestart/conf.d/swactor.conf
}

start_unit() {
	if [ ! -d /run/systemd/system ]; then
		echo "this machine does not run systemd" >&2
		return 1
	fi
	spare_units || echo "needrestart may restart the agent" >&2
	# With the default OOMPolicy, one child that runs out of memory would end the whole unit.
	as_root true && put_file unit "$unit" && put_file service "[Unit]
Description=Swactor agent
Wants=network-online.target
After=network-online.target
StartLimitIntervalSec=1h
StartLimitBurst=5
[Service]
User=$(id -un)
Environment=$(unit_word "$mark") $(unit_word "PATH=$PATH")
ExecStart=:/bin/sh $(unit_word "$d/run") $(unit_word "$d") $(unit_word "$work")
StandardOutput=null
Restart=on-failure
RestartSec=5
RestartPreventExitStatus=$refused
TimeoutStopSec=10
OOMPolicy=continue
[Install]
WantedBy=multi-user.target" &&
		as_root install -m 644 "$d/service" "/etc/systemd/system/$unit" &&
		as_root systemctl --quiet enable --now "$unit"
}

if ! held; then
	echo lost
	exit 0
fi
if [ ! -d "$d/lock" ]; then
	note && put_file token "$token" && put_file log "$log" && put_file env "$(preamble)" && put_file agent "$(preamble)
$command" && put_file run "$run" || exit
	if [ -n "$unit" ]; then
		start_unit || exit
	else
		env "$mark" sh "$d/run" "$d" "$work" </dev/null >/dev/null 2>&1 &
	fi
fi
if [ -e "$d/cancelled" ]; then echo cancelled; else echo started; fi
