#!/usr/bin/env bash
# Runs "go mod tidy" in the current module, and passes its arguments on, such as -diff.
#
# cmd/provisiond has its replace lines in a go.work, which go mod tidy ignores. It would download the
# pinned versions of our modules, and tidy against those. So it gets a copy of go.mod with these lines.
set -euo pipefail
go=${GO:-go}
[ -e go.work ] || exec "$go" mod tidy "$@"

copy=$(mktemp -d)
trap 'rm -r "$copy"' EXIT
replaces='/^replace (/,/^)/'
{ cat go.mod; echo; sed -n "${replaces}p" go.work; } >"$copy/go.mod"
cp go.sum "$copy"
export GOWORK=off
"$go" mod edit -fmt "$copy/go.mod"
"$go" mod tidy -modfile="$copy/go.mod" "$@"
sed -i.old "${replaces}d" "$copy/go.mod"
"$go" mod edit -fmt "$copy/go.mod"
for file in go.mod go.sum; do cmp -s "$copy/$file" $file || cp "$copy/$file" $file; done
