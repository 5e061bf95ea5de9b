# Stops the agent and the verify commands, and keeps them from being started again. It
# looks for processes even if the directory has gone, because it may have been moved.
if held; then true >"$d/cancelled"; fi
held && mkdir "$d/lock" 2>/dev/null && [ ! -e "$d/groups" ] || stop
echo cancelled
