#!/bin/bash
# A cloud in the directory $CLOUD, for which testdata/bin/cloud is the tool.
set -euo pipefail
case $1 in
create) cloud new "$MACHINE_LABEL" ;;
list) cloud show ;;
get) cloud show "$MACHINE_ID" ;;
destroy) cloud delete "$MACHINE_ID" ;;
esac
