#!/bin/bash
# Servers of Hetzner Cloud, through hcloud and jq. It reads image and instanceType.
# Set HCLOUD_TOKEN, and SSH_KEY to the name of any SSH key in the project.
# A label there has at most 63 letters, digits and "-_.", so keep the IDs of groups short.
set -euo pipefail
case $1 in
create)
	said=$(hcloud server create --name "$MACHINE_NAME" --type "$MACHINE_TYPE" --image "$MACHINE_IMAGE" --ssh-key "$SSH_KEY" \
		--label "run=$MACHINE_RUN" --label "attempt=$MACHINE_LABEL" --user-data-from-file - 2>&1) || {
		echo "$said" >&2
		case $said in
		*"(resource_limit_exceeded)"*) exit 112 ;;
		*"(invalid_input)"*) exit 113 ;;
		esac
		exit 1
	}
	sed -n 's/^Server \([0-9]*\) created$/\1/p' <<<"$said" ;;
list)
	hcloud server list --selector "run=$MACHINE_RUN" --output json |
		jq '[.[]? | {id, "label": .labels.attempt, status, dead: (.status == "off"), address: .public_net.ipv4.ip, createdAt: .created}]' ;;
destroy)
	hcloud server delete "$MACHINE_ID" ;;
*)
	exit 1 ;;
esac
