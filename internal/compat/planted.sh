#!/usr/bin/env bash
# Tests check.sh: applies each patch of testdata/planted to a clone of HEAD, and expects
# the parts after "Fails:" to fail and to print each text after "Prints:".
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
git clone -q . "$work/clone"
cd "$work/clone"

missed() { cat "$work/log"; echo "FAIL $patch: $*"; exit 1; }

for patch in internal/compat/testdata/planted/*.patch; do
	git apply --unidiff-zero "$patch"
	read -ra parts < <(sed -n 's/^Fails: //p' "$patch")
	if internal/compat/check.sh "${parts[@]}" >"$work/log" 2>&1; then missed "the check passes"; fi
	while read -r text; do
		grep -qF -- "$text" "$work/log" || missed "the output lacks: $text"
	done < <(printf 'FAIL %s \n' "${parts[@]}"; sed -n 's/^Prints: //p' "$patch")
	echo "found $patch"
	git reset -q --hard
done
