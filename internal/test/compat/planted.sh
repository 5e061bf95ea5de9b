#!/usr/bin/env bash
# Tests check.sh: applies patches of testdata/planted to a clone of HEAD, and expects the
# checks after "Fails:" to fail and to print each text after "Prints:". They compare with
# the release after "Against:", or else with the latest one. "Family:" saves time in
# the check outcomes, which then plays only those stories.
# Usage: planted.sh [NAME...]; without a name it takes every patch.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../../.."
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
git -c advice.detachedHead=false clone -q . "$work/clone"
cd "$work/clone"
planted=internal/test/compat/testdata/planted
latest=$(grep '^[^#]' internal/test/compat/releases | tail -n 1)

missed() { cat "$work/log"; echo "FAIL $name: $*"; exit 1; }

[ $# -gt 0 ] || set -- "$planted"/*.patch
for name; do
	name=$(basename "$name" .patch)
	patch=$planted/$name.patch
	git apply --unidiff-zero "$patch"
	read -ra parts < <(sed -n 's/^Fails: //p' "$patch")
	against=$(sed -n 's/^Against: //p' "$patch")
	family=$(sed -n 's/^Family: //p' "$patch")
	if SHORT=-short COMPAT_RELEASES=${against:-$latest} COMPAT_FAMILY=$family internal/test/compat/check.sh "${parts[@]}" >"$work/log" 2>&1; then
		missed "the check passes"
	fi
	! grep -qF '[build failed]' "$work/log" || missed "the patch does not compile"
	while read -r text; do
		grep -qF -- "$text" "$work/log" || missed "the output lacks: $text"
	done < <(printf 'FAIL %s\n' "${parts[@]}"; sed -n 's/^Prints: //p' "$patch")
	echo "found $name"
	git reset -q --hard
done
