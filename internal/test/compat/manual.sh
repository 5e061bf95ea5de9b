# shellcheck shell=bash disable=SC2154 # check.sh sets the variables
# The part manual of check.sh, which reads this file. It builds the release's examples, and the programs of its manual,
# against the checkout. So they stand for the programs that users have copied.

# build_copy NAME COMMAND... builds the program that COMMAND writes into the current directory, as $bin/copied-NAME.
build_copy() (
	cd "$(mktemp -d "$work/copy.XXXXXX")" || exit
	"${@:2}"
	write_go_mod "$checkout"
	go build -mod=mod -ldflags=-w -o "$bin/copied-$1" .
)

# copy_example DIR copies an example of the release, without its tests and its module.
copy_example() { find "$released/examples/$1" -maxdepth 1 -type f -not -name '*_test.go' -not -name 'go.*' -exec cp -t . {} +; }

# go_blocks PATTERN FILE prints the blocks of Go in a page whose first line matches.
go_blocks() { awk -v pattern="$1" '/^```/ { first = /^```go/; shown = 0; next } first { shown = $0 ~ pattern; first = 0 } shown' "$2"; }

# copy_first_pool changes only the two addresses, because their ports may be taken.
copy_first_pool() {
	if [ -d "$released/examples/runners/first" ]; then
		copy_example runners/first
	else # 19ca36e9 has it in the manual
		{
			go_blocks '^package main' "$released/docs/jobs.md"
			go_blocks '^func (serveJobs|runLocally)\\(' "$released/docs/jobs.md"
			go_blocks '^func localBackend\\(' "$released/docs/boot.md"
		} >main.go
	fi
	sed -i 's/"127.0.0.1:8080"/os.Getenv("ADDR")/; s/"127.0.0.1:9090"/os.Getenv("PAGE_ADDR")/' main.go
	grep -q '"ADDR".*"PAGE_ADDR"' main.go || fail "the first pool of the release has other addresses"
}

# check_copy SUBJECT COMMAND... runs TestSUBJECT, which starts the program that COMMAND writes.
check_copy() {
	build_programs
	build_copy "$@"
	cd "$(mktemp -d "$work/files.XXXXXX")" || return
	run_test "$new" "Test$1" -new-example "$bin/copied-$1"
}

# check_demos runs the examples that need no input, and check their own steps.
check_demos() {
	local name
	for name in quickstart processes; do
		build_copy "$name" copy_example "$name"
		"$bin/copied-$name" >"$work/log" 2>&1 </dev/null || fail "examples/$name of the release fails: $(tail -n 20 "$work/log")"
	done
}

# in_both SUBJECT runs TestSUBJECT in both builds of the program. That of the release shows that the test is fair.
in_both() {
	build_programs
	cd "$(mktemp -d "$work/files.XXXXXX")" || return
	[ -e "$old.$1" ] || run_test "$old" "Test$1"
	touch "$old.$1"
	run_test "$new" "Test$1"
}
