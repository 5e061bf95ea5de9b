#!/bin/sh
# Usage: session.sh DIRECTORY-OF-PROVISIOND ROUTE...
# Operates the fleet of the README as the manual describes it, and fetches each route from its page.
set -eux
PATH=$1:$PATH
shift

page() { curl -fsS -u "any:$(cat provisiond.state/page-password)" "$@"; }
url=http://127.0.0.1:8480

provisiond run -log-level debug 2>service.log &
service=$!
trap 'tail -n 20 service.log' EXIT

provisiond wait -timeout 5m
provisiond status -check
provisiond status -json | grep -q '"slots"'
provisiond hosts worker | grep -q worker-2
provisiond hosts -json | grep -q '"address"'
provisiond plan -json | grep -q '"changed": *false'
provisiond logs head-0
provisiond reload head
provisiond backup monday

for route; do
	page -o /dev/null "$url/$route"
done
page "$url/members.json?group=head&port=8786" | grep -q ':8786"'
page "$url/metrics" | grep -q '^provisioning_build_info{'

provisiond pause
provisiond status -check && exit 1
provisiond resume
page "$url/preview.json?action=retire&id=worker-0" | grep -q '"confirm"'
page -X POST "$url/retire?id=worker-0"
provisiond drain worker-1

provisiond teardown -yes
wait "$service"
