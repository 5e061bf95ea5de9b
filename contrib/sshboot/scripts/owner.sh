# Prints the user who has started the agent, if that is another one.
[ ! -e "$d/run" ] || exit 0
{ getent passwd || cat /etc/passwd; } 2>/dev/null | while IFS=: read -r user _ _ _ _ home _; do
	if [ -e "$home/.swactor/${d##*/}/run" ]; then
		printf '%s\n' "$user"
		break
	fi
done
