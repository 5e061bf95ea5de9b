#!/usr/bin/env bash
# Compares the checkout with each release. Usage: check.sh [PART[/CHECK]...]; see README.md.
set -euo pipefail
shopt -s inherit_errexit
export GOWORK=off LC_ALL=C
unset "${!AWS_@}" # no test may use a real account
export AWS_EC2_METADATA_DISABLED=true AWS_CONFIG_FILE=/dev/null AWS_SHARED_CREDENTIALS_FILE=/dev/null
export GOFLAGS="$(go env GOFLAGS) -trimpath -buildvcs=false" # so that all trees share the build cache

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
checkout=$(cd "$here/../../.." && pwd)
module=github.com/swactor/provisioning
caches=${COMPAT_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/provisioning-compat}

# Each check has a name, its directory in testdata/program, and a command. The directory is
# named after the first release that has what it checks. See program_of for what is built.
#
# gce and azure have programs of their own. Those get the same versions of the large SDKs
# and their dependencies as the modules do, so go takes them from its build cache.
checks='
api                  537c920        check_api
stores/format-1      537c920        both_ways States
stores/format-2      3c5f824        both_ways Format2
stores/format-3      85e4f813       both_ways Format3
stores/format-4      8c218144       both_ways Format4
stores/effects       8c218144       both_ways Effects
stores/names         8c218144       check_names
stores/fields        85e4f813       check_fields
stores/literals      ddca8b1e       check_literals
stores/structs       029b608a       check_structs
stores/pools         3c5f824        both_ways Pools
stores/nodes         8c8cad2        both_ways Nodes
stores/reserve       19ca36e9       both_ways Reserve
stores/sized         19ca36e9       both_ways Sized
stores/postgres      3c5f824        with_postgres both_ways Postgres
stores/runners       3c5f824        check_example runners Runners
stores/queue         8c8cad2        check_example runners Queue
stores/github        8c8cad2        check_example github GitHub
stores/dbaas         ddca8b1e       check_example dbaas DBaaS
agents/scaler        8c8cad2        both_ways Scaler
agents/shim          8c8cad2        upgrade Shim
agents/slurm         8c8cad2        both_ways Slurm
agents/cloud         19ca36e9       both_ways Cloud
agents/memos         19ca36e9       both_ways Memos
agents/scripts       19ca36e9       upgrade Scripts
agents/command       85e4f813       upgrade System
etcd                 537c920        both_ways Etcd
labels/providers     537c920        upgrade Texts
labels/phonehome     3c5f824        upgrade Phonehome
labels/wake          19ca36e9       upgrade Wake
labels/paths         19ca36e9       check_paths
labels/gce           8c8cad2/gce    both_ways GCE
labels/azure         8c8cad2/azure  both_ways Azure
labels/command       8c8cad2        both_ways Command
routes/page          537c920        upgrade Routes
routes/actions       3c5f824        upgrade Actions
routes/jobs          8c8cad2        upgrade Jobs
routes/reserve       19ca36e9       upgrade ReserveRoutes
routes/clusters      029b608a       upgrade Conditions
routes/conditions    029b608a       check_conditions
metrics/listed       537c920        check_metrics
metrics/scraped      3c5f824        upgrade Metrics
metrics/scaler       8c8cad2        upgrade ScalerMetrics
metrics/alerts       029b608a       check_alerts
shapes/json          3c5f824        upgrade Shapes
shapes/yaml          8c8cad2        upgrade YAML
flags/examples       537c920        check_flags
flags/command        8c8cad2        check_account_flags
provisiond/takeover  19ca36e9       check_provisiond Takeover
provisiond/commands  19ca36e9       check_provisiond Commands
provisiond/files     19ca36e9       check_provisiond Files
provisiond/cluster   85e4f813       check_provisiond Cluster
provisiond/keys      85e4f813       check_provisiond Keys
provisiond/tasks     8c218144       check_provisiond Tasks
provisiond/defaults  8c218144       check_provisiond Defaults
provisiond/deploy    ddca8b1e       check_provisiond Deploy
provisiond/digests   ddca8b1e       check_provisiond Digests
provisiond/options   029b608a       check_provisiond Options
provisiond/blocked   029b608a       check_provisiond BlockedGroup
provisiond/surroundings  8c218144   check_provisiond Surroundings
provisiond/back      8c218144       check_provisiond WayBack
provisiond/postgres  19ca36e9       with_postgres check_provisiond Database
provisiond/unit      19ca36e9       check_unit
samples/version-2    8c218144       check_sample Sample 8c218144.tar.gz
samples/version-3    ddca8b1e       check_sample DeploySample ddca8b1e.tar.xz
samples/clusters     ddca8b1e       check_sample ClustersSample ddca8b1e-clusters.tar.xz
samples/setups       029b608a       check_sample SetupsSample 029b608a.tar.xz
samples/troubles     029b608a       check_sample TroubleSample 029b608a-troubles.json.gz
manual/demos         19ca36e9       check_demos
manual/pool          19ca36e9       check_copy FirstPool copy_first_pool
manual/runners       19ca36e9       check_copy LargeRunners copy_example runners
manual/scaler        19ca36e9       in_both FirstScaler
manual/cluster       85e4f813       in_both FirstCluster
tests                8c218144       check_tests
outcomes             3c5f824/outcomes+8c8cad2/outcomes  check_outcomes
'

fail() { echo "compat: $*" >&2; exit 1; }

# cached FILE COMMAND... runs COMMAND with the path to write as its last argument, unless
# FILE exists. FILE appears whole or not at all, so checkouts can share the cache.
cached() {
	[ ! -e "$1" ] || return 0
	"${@:2}" "$work/partial"
	mv "$work/partial" "$1"
}

# kept OLD NEW fails unless NEW has every line of OLD.
kept() {
	[ -s "$1" ] || fail "found nothing to compare in the release"
	comm -23 <(sort -u "$1") <(sort -u "$2") >"$work/gone"
	sed 's/^/gone or changed: /' "$work/gone"
	[ ! -s "$work/gone" ]
}

# modules TREE prints the directories of the modules that users can import.
modules() { (cd "$1" && find . -name go.mod -not -path './cmd/*' -not -path '*/internal/*' -not -path '*/testdata/*' | sed 's|/go.mod$||' | sort); }

# export_api TREE DIR FILE
export_api() { (cd "$1/$2" && "$apidiff" -m -w "$3" "$module${2#.}"); }

# importable DIR drops the main packages of the examples from apidiff's report on a module.
importable() {
	awk -v dir="$1" '
		!sub(/^- /, "") { next }
		dir == "." && /^(package [^ ]*|\.)\/examples\// { next }
		dir ~ /^\.\/examples\// && !/^package |^\.\// { next }
		{ print dir ": " $0 }'
}

# unmoved drops what apidiff says about a type that has moved to another package and left an alias, which
# breaks no program. The file moved lists those lines, and the programs check the fields of these types.
# apidiff also reports each use of such a type, as a change between two texts that are the same.
unmoved() {
	sed -E '/: changed from (.*) to \1$/d' | { grep -vxFf "$here/moved" || true; }
}

check_api() {
	local apidiff dir file
	apidiff=$(go -C "$checkout/internal/tools" tool -n apidiff)
	for dir in $(modules "$released"); do
		file=$cache/api${dir//\//-}
		cached "$file" export_api "$released" "$dir"
		cached "$work/${file##*/}" export_api "$checkout" "$dir"
		"$apidiff" -m -incompatible "$file" "$work/${file##*/}" 2>"$work/log" | importable "$dir" | unmoved || fail "$(cat "$work/log")"
	done | tee "$work/broken"
	[ ! -s "$work/broken" ] # apidiff exits with 0 whatever it finds
}

# program_of DIR prints the directories of a check's program, joined by "+". Most checks share one program, which has
# the directories of all releases up to the current one. That of the first release is apart, because it imports etcd
# and six providers.
program_of() {
	local dir dirs=()
	if [[ $1 == 537c920 || $1 == */* ]]; then
		echo "$1"
		return
	fi
	while read -r dir; do
		if [ -d "$here/testdata/program/$dir" ] && git -C "$checkout" merge-base --is-ancestor "$dir" "$commit"; then dirs+=("$dir"); fi
	done < <(grep '^[^#]' "$here/releases" | tail -n +2)
	(IFS=+ && echo "${dirs[*]}")
}

# program_files prints the files of the program of the current check.
program_files() {
	local dir
	for dir in . ${program//+/ }; do printf '%s\n' "$here/testdata/program/$dir"/*.*; done
}

# write_go_mod TREE makes the current directory the module of a user, who builds against TREE.
write_go_mod() {
	local dir
	{ echo "module compat"; grep '^go ' "$1/go.mod"; } >go.mod
	for dir in $(modules "$1"); do
		echo "replace $module${dir#.} => \"$1${dir#.}\"" >>go.mod
		if grep -qF "\"$module${dir#.}\"" ./*.go; then echo "require $module${dir#.} v0.0.0" >>go.mod; fi
		if [ -e "$1/$dir/go.sum" ]; then cat "$1/$dir/go.sum" >>go.sum; fi
	done
}

# build_program TREE FILE builds the program of the current check.
build_program() (
	cd "$(mktemp -d "$work/program.XXXXXX")"
	program_files | while read -r file; do cp "$file" .; done
	write_go_mod "$1"
	go test -mod=mod -vet=off -ldflags=-w -c -o "$2" .
)

# build_programs sets old and new to the builds against the release and against the checkout.
build_programs() {
	local digest
	digest=$(program_files | git hash-object --stdin-paths | git hash-object --stdin)
	old=$cache/program-${digest:0:12} new=$bin/program-${program//\//-}
	cached "$old" build_program "$released"
	[ -e "$work/built-$digest" ] || build_program "$checkout" "$new"
	touch "$work/built-$digest"
}

# run_test PROGRAM TEST [FLAG...] runs one test in the current directory, and prints its notes.
run_test() {
	"$1" -test.timeout 10m -test.parallel 8 -test.run "^$2\$" -test.v "${@:3}" >log 2>&1 ||
		fail "$1 ${*:3}"$'\n'"$(awk '/^=== / { name = $3; next } !/^ *--- |^FAIL$/ { print name ":" $0 }' log)"
	grep -Eq "^--- (PASS: $2|SKIP: TestRead.*) " log || fail "$2 did not run"
	sed -n 's/.* note: /note: /p' log | sort -u
}

# hand_over SUBJECT WRITER READER [FLAG] runs TestWriteSUBJECT in one build of the program
# and TestReadSUBJECT in the other.
hand_over() (
	# Bolt waits for the disk at each commit. In memory the states take a fifth of the time.
	TMPDIR=$(mktemp -d -p /dev/shm 2>/dev/null || mktemp -d)
	export TMPDIR
	trap 'rm -rf "$TMPDIR"' EXIT
	cd "$TMPDIR"
	run_test "$2" "TestWrite$1"
	run_test "$3" "TestRead$1" -writer "$2" "${@:4}"
)

upgrade() { build_programs; hand_over "$1" "$old" "$new"; }
both_ways() { upgrade "$1"; hand_over "$1" "$new" "$old" -rollback; }

# with_postgres COMMAND... runs COMMAND with a server of its own, which listens only on a socket file.
with_postgres() {
	local as=() dir
	PATH=$(printf '%s:' /usr/lib/postgresql/*/bin)$PATH
	command -v initdb >/dev/null || fail "initdb is missing: install Debian's package postgresql"
	build_programs
	unset "${!PG@}"
	dir=$(mktemp -d) # another user may be unable to enter $work
	if [ "$EUID" -eq 0 ]; then # PostgreSQL refuses to run as root
		chown nobody "$dir"
		as=(setpriv --reuid nobody --regid "$(id -g nobody)" --clear-groups)
	fi
	cd "$dir"
	trap "cd ${dir@Q}; ${as[*]} pg_ctl stop -s -D data -m immediate; rm -rf ${dir@Q}" EXIT
	"${as[@]}" initdb -D data -U test -A trust -E UTF8 --no-locale --no-sync >/dev/null
	"${as[@]}" pg_ctl start -s -w -D data -l log -o "-c listen_addresses= -c fsync=off -k '$dir'" || fail "$(cat log)"
	export COMPAT_POSTGRES="host='$dir' user=test"
	"$@"
}

# build_example TREE NAME FILE
build_example() { go -C "$1/examples/$2" build -ldflags=-w -o "$3" .; }

# check_example NAME SUBJECT runs TestSUBJECT, which starts both builds of an example.
check_example() {
	build_programs
	cached "$cache/$1" build_example "$released" "$1"
	build_example "$checkout" "$1" "$bin/$1"
	cd "$(mktemp -d "$work/files.XXXXXX")"
	run_test "$new" "Test$2" -old-example "$cache/$1" -new-example "$bin/$1"
}

# build_provisiond TREE FILE leaves out the tag "all", and so the large SDKs. Only go.work leads to the modules of the tree.
build_provisiond() { GOWORK=$1/cmd/provisiond/go.work go -C "$1/cmd/provisiond" build -ldflags=-w -o "$2" .; }

# check_provisiond SUBJECT [FLAG...] runs TestSUBJECT, which starts both builds of the service.
check_provisiond() {
	build_programs
	cached "$cache/provisiond" build_provisiond "$released"
	[ -e "$work/built-provisiond" ] || build_provisiond "$checkout" "$bin/provisiond"
	touch "$work/built-provisiond"
	cd "$(mktemp -d "$work/files.XXXXXX")"
	run_test "$new" "Test$1" -old-provisiond "$cache/provisiond" -new-provisiond "$bin/provisiond" "${@:2}"
}

# check_sample SUBJECT FILE starts the checkout on an archive of testdata/samples. With COMPAT_RECORD=1, the release
# first records a missing one, provided that the sample is named after it.
check_sample() {
	local sample=$here/testdata/samples/$2
	if [ ! -e "$sample" ] && [ -n "${COMPAT_RECORD:-}" ]; then
		[ "$first" = "$commit" ] || fail "only $since can record $2, so set COMPAT_RELEASES=$since"
		build_programs
		cached "$cache/provisiond" build_provisiond "$released"
		cd "$(mktemp -d "$work/files.XXXXXX")"
		run_test "$old" "TestRecord$1" -old-provisiond "$cache/provisiond" -sample "$sample"
	fi
	check_provisiond "$1" -sample "$sample"
}

# relocate TREE COPY makes a copy of a release in which the packages have the paths that they have in the checkout.
# The imports stay as they are, so the copy can be searched, but not built.
relocate() {
	local from to
	cp -al "$1" "$2"
	grep '^[^#]' "$here/moved-directories" | while read -r from to; do
		[ -d "$2/$from" ] || continue
		mkdir -p "$(dirname "$2/$to")"
		mv -T "$2/$from" "$2/$to"
	done
}

# kept_in_source GREP_ARGUMENT... fails unless grep finds in the checkout all that it finds in the release.
kept_in_source() {
	(cd "$relocated" && grep -rhE "$@") >"$work/old"
	(cd "$checkout" && grep -rhE "$@" || true) >"$work/new"
	kept "$work/old" "$work/new"
}

# An upgrade leaves the installed unit alone. The tests of provisiond compare the program with the checkout's unit.
check_unit() { kept_in_source '^(Type|Exec[A-Za-z]+|User|StateDirectory|EnvironmentFile)=' cmd/provisiond/provisiond.service; }

# Local machines use none of these paths, so no program sees them.
check_paths() { kept_in_source -o '(/var/lib|/run)/(swactor|phonehome)[a-z-]*' --exclude '*_test.go' --exclude '*.md' contrib/gce phonehome; }

# No program brings about all that the memos of a reserve and the habits of a scaler can say, so their names are compared.
check_fields() { kept_in_source -o 'json:"[A-Za-z]+' --include '*.go' --exclude '*_test.go' internal/scaling/reserve internal/scaling/sizing; }

# The same holds for the rarer fields of other memos, files and answers, and for the numbered fields of a node.
check_names() {
	local dir sources=(--include '*.go' --exclude '*_test.go')
	for dir in members agents status cmd/provisiond phonehome/internal/logstore internal/supervise/membership internal/scaling/registration; do
		kept_in_source -o 'json:"[A-Za-z]+' "${sources[@]}" "$dir" || fail "these names were in $dir"
	done
	# logstore has some of the same names, which would hide their loss here.
	kept_in_source -o 'json:"[A-Za-z]+' "${sources[@]}" --exclude-dir logstore phonehome || fail "these names were in phonehome"
	kept_in_source -o '"(agents-|provisiond/)[a-z/-]+"' "${sources[@]}" agents cmd/provisiond/internal
	list_root_names "$relocated" >"$work/old"
	list_root_names "$checkout" >"$work/new"
	kept "$work/old" "$work/new"
}

# list_root_names TREE prints the JSON names of the root package and its components, and the type and number of each newer
# field of a stored node. It ignores the names of files and of private fields, which may change. Package seam is left out,
# because it has one of the same names.
list_root_names() {
	{ find "$1" -maxdepth 1 -name '*.go'; find "$1" -path "$1/internal/core/*.go" -not -path '*/seam/*'; } | grep -v '_test\.go$' |
		xargs -d '\n' grep -ohE 'json:"[A-Za-z]+|codec\.[A-Za-z]+\([a-z]+, 1[0-9]{2},' | sed -E 's/\([a-z]+,/(/'
}

# Programs and alerts match the states, reasons and remedies of conditions by their words.
check_conditions() { kept_in_source -o '(State = |Reason = |Action: )"[A-Za-z]+"' --include '*.go' --exclude '*_test.go' condition internal/conditions/reasons; }

# Silences and routes of an alert manager match an alert by its name.
check_alerts() { kept_in_source -o 'alert: [A-Za-z]+' contrib/prometheus/alerts.yml; }

# grep_product GREP_ARGUMENT... searches the Go and shell code of the library and of provisiond.
grep_product() {
	grep -r --include '*.go' --include '*.sh' --exclude '*_test.go' \
		--exclude-dir '*test' --exclude-dir testdata --exclude-dir examples --exclude-dir tools --exclude-dir bin "$@"
}

# product_code TREE prints that code, without the lines that are comments.
product_code() { (cd "$1" && grep_product -hvE '^\s*(#|//)' .); }

check_structs() {
	local old_files new_files
	cd "$relocated"
	mapfile -t old_files < <(grep_product -l 'json:"' .)
	mapfile -t new_files < <(cd "$checkout" && grep_product -l 'json:"' .)
	awk -f "$here/structs.awk" side=release "${old_files[@]}" side=checkout "${new_files[@]/#./$checkout}"
}

# list_literals TREE prints the JSON names and the routes of a tree, and those words of testdata/names.txt that it has.
list_literals() {
	local name
	product_code "$1" >"$work/code"
	grep -oE 'json:"[A-Za-z]+|"(GET|POST) /[a-z./-]+"' "$work/code"
	grep -Ff "$work/names" "$work/code" >"$work/lines"
	while read -r name; do
		grep -m 1 -oP -- "\Q$name\E((?<!\w)|(?![\w-]))" "$work/lines" || true # a longer name is another one
	done <"$work/names"
}

# check_literals looks at the whole tree, so code may move between packages.
check_literals() {
	# shellcheck disable=SC2016 # the backquotes enclose a name with spaces
	grep '^[^#]' "$here/testdata/names.txt" | grep -oE '`[^`]+`|[^ ]+' | tr -d '`' >"$work/names"
	list_literals "$released" | cat - "$work/names" >"$work/old"
	list_literals "$checkout" >"$work/new"
	kept "$work/old" "$work/new"
}

# list_metrics FILE prints each metric with its type, its unit and each of its labels.
list_metrics() { awk '{ for (i = 2; i <= NF; i++) print $1, $i }' "$1"; }

# test_metrics DIR FILE runs the tests with which a module compares metrics.txt with what it exports.
test_metrics() { go -C "$checkout/$1" test -run '^TestMetric' . >"$2" 2>&1 || fail "$(cat "$2")"; }

check_metrics() {
	local dir
	for dir in contrib/prometheus contrib/otel; do
		cached "$work/tested-${dir#*/}" test_metrics "$dir"
		list_metrics "$released/$dir/testdata/metrics.txt" >"$work/old"
		list_metrics "$checkout/$dir/testdata/metrics.txt" >"$work/new"
		kept "$work/old" "$work/new"
	done
}

# usage PROGRAM [COMMAND] prints the help. Some examples fail on -h, as on any argument.
usage() { "$@" -h 2>&1 </dev/null || true; }

# flags_in_usage PREFIX prints PREFIX, then each flag and whether it takes a value.
flags_in_usage() {
	echo "$1"
	awk -F '\t' -v prefix="$1" '/^  -/ { n = split($1, word, " "); print prefix, word[1] (n > 1 ? " VALUE" : "") }'
}

# list_flags TREE BIN FILE lists the commands and flags of the examples that the release has.
list_flags() {
	local main name command
	for main in "$released"/examples/*/main.go; do
		name=$(basename "$(dirname "$main")")
		build_example "$1" "$name" "$2/$name"
		usage "$2/$name" | flags_in_usage "$name"
		for command in $(usage "$2/$name" | awk '/^usage: .* COMMAND/ { listed = 1 } listed && /^  [a-z]/ { print $1 }'); do
			usage "$2/$name" "$command" | flags_in_usage "$name $command"
		done
	done >"$3"
}

check_flags() {
	cached "$cache/flags" list_flags "$released" "$work/examples"
	list_flags "$checkout" "$bin" "$work/flags"
	kept "$cache/flags" "$work/flags"
}

# list_account_flags TREE FILE lists the flags with which users check their own program.
list_account_flags() {
	go -C "$1/contrib/command" test -vet=off -ldflags=-w -c -o "$work/command.test" .
	usage "$work/command.test" | grep -v '^  -test\.' | flags_in_usage TestAccount >"$2"
}

check_account_flags() {
	cached "$cache/account-flags" list_account_flags "$released"
	cached "$work/account-flags" list_account_flags "$checkout"
	kept "$cache/account-flags" "$work/account-flags"
}

check_tests() { go -C "$checkout" run ./internal/test/compat/oldtests -release "$release" ${SHORT:+-short}; }

# shellcheck source=internal/test/compat/outcomes.sh
. "$here/outcomes.sh"
# shellcheck source=internal/test/compat/manual.sh
. "$here/manual.sh"

# is_chosen NAME [PART...] succeeds if the check belongs to one of the parts, or there are none.
is_chosen() { [[ $# -eq 1 || " ${*:2} " == *" $1 "* || " ${*:2} " == *" ${1%/*} "* ]]; }

# is_among_last N succeeds if the current release is one of the last N of this run.
is_among_last() { xargs -n 1 <<<"$releases" | tail -n "$1" | grep -qxF "$release"; }

# is_due NAME FIRST succeeds if this run makes a check against the current release. FIRST is the first release that has it.
is_due() {
	git -C "$checkout" merge-base --is-ancestor "$2" "$commit" || return
	[ "$1" != provisiond/back ] || [ -z "${SHORT:-}" ] || return 1 # it waits for two deploys
	if is_among_last 1; then
		true
	elif [ "$1" = tests ]; then # the accepted failures are those of one release
		false
	elif [ "${1%/*}" = samples ]; then # they are the same for each release
		false
	elif [ -n "${COMPAT_RELEASES:-}" ]; then
		true
	elif [ "$1" = outcomes ]; then # the stories take a minute for each release
		[ "${COMPAT_OUTCOMES:-}" = all ] || { [ -z "${SHORT:-}" ] && is_among_last 2; }
	else
		[ -z "${SHORT:-}" ] || [ "$1" = api ]
	fi
}

for part; do
	grep -q "^$part[ /]" <<<"$checks" || fail "unknown part $part; there are:$(awk 'NF { printf " %s", $1 }' <<<"$checks")"
done

bin=$checkout/bin/compat # go does not link a program again that is up to date
mkdir -p "$caches" "$bin"
work=$(mktemp -d "$caches/work.XXXXXX")
trap 'rm -rf "$work"' EXIT
inputs=$({ go version; cat "$here/check.sh" "$checkout/internal/tools/go.mod"; } | git hash-object --stdin)
releases=${COMPAT_RELEASES:-$(grep '^[^#]' "$here/releases")} || fail "no release is listed"

status=0
for release in $releases; do
	commit=$(git -C "$checkout" rev-parse -q --verify "$release^{commit}") || fail "this clone lacks $release: run git fetch --unshallow --tags"
	released=$work/$commit cache=$caches/${commit:0:12}-${inputs:0:12}
	mkdir -p "$released" "$cache"
	git -C "$checkout" archive "$commit" | tar -x -C "$released"
	relocated=$released-relocated
	relocate "$released" "$relocated"
	while read -r -u 3 name program command; do
		[ -n "$name" ] && is_chosen "$name" "$@" || continue
		! is_chosen "$name" "${COMPAT_SKIP:-}" || continue
		since=${program##*+}
		first=$(git -C "$checkout" rev-parse "${since%/*}^{commit}")
		is_due "$name" "$first" || continue
		program=$(program_of "$program")
		began=$SECONDS result=ok
		set +e # in a condition, bash would ignore set -e throughout the check
		(set -e; $command)
		[ $? -eq 0 ] || result=FAIL status=1
		set -e
		echo "$result $name against $release ($((SECONDS - began)) s)"
	done 3<<<"$checks"
done
exit "$status"
