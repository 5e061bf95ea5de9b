# Prints "well", or a word for what is wrong and then the details.
if ! problem=$({ echo x | cat >"$d/check.$$"; } 2>&1) && [ -d "$d" ]; then
	printf 'unwritable %s\n' "${problem##*: }"
elif problem=$(agent_gone); then
	printf 'gone %s\n' "$problem"
else
	echo well
fi
rm -f "$d/check.$$" || :
