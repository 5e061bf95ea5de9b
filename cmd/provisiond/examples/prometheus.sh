#!/bin/sh
# "prometheus.sh URL QUERY" prints the value of a query. It needs curl and jq. Tested with Prometheus 2.42.
# A query without a result fails. Prometheus also has none while the exporter is down, so it does not
# show that the queue is empty.
set -eu
answer=$(curl --silent --show-error --fail-with-body --data-urlencode "query=$2" "$1/api/v1/query") || {
	echo "$answer" >&2
	exit 1
}
printf '%s' "$answer" | jq --raw-output '.data |
	if .resultType == "scalar" then .result[1]
	elif .resultType == "vector" and (.result | length) == 1 then .result[0].value[1]
	else error("the query must have one value, but has a \(.resultType) of \(.result | length)") end'
