# shellcheck shell=bash disable=SC2154 # check.sh sets the variables
# The part outcomes of check.sh, which reads this file. See testdata/program/3c5f824/outcomes/README.md.

# 3c5f824 has no scaler, but can play the other stories. It is compared only on request.
if [[ " ${COMPAT_RELEASES:-} " == " 3c5f824 " ]]; then
	checks+='outcomes 3c5f824/outcomes check_outcomes'$'\n'
fi

# listed_name prints the name that the current release has in the file releases, and so in the lists of excuses.
listed_name() {
	local name
	while read -r name; do
		if [ "$(git -C "$checkout" rev-parse -q --verify "$name^{commit}")" = "$commit" ]; then
			echo "$name"
			return
		fi
	done < <(grep '^[^#]' "$here/releases")
	echo "$release"
}

# tell_story PROGRAM NAME writes the timeline of $COMPAT_STORY to a file, and prints its outcome.
tell_story() {
	local timeline=$bin/story-$2.txt
	"$1" -test.run '^TestStory$' -story="$COMPAT_STORY" >"$timeline" || fail "$(cat "$timeline")"
	echo "$timeline: $(sed -n 's/^outcome: //p' "$timeline")"
}

check_outcomes() {
	# This program shares no file with the others, and a change of its lists must not discard the cached outcomes.
	# Each check runs in a subshell, so the other checks keep their own program_files.
	# shellcheck disable=SC2317,SC2329 # build_programs calls it
	program_files() {
		local dir
		for dir in ${program//+/ }; do printf '%s\n' "$here/testdata/program/$dir"/*.go; done
	}
	# A release with the package members also plays the stories of gangs.
	[ ! -d "$released/members" ] || program+=+85e4f813/outcomes
	build_programs
	cd "$(mktemp -d "$work/files.XXXXXX")" || return

	# The checkout's outcomes are kept for this run only, in which they serve for each release.
	local flags=(-test.timeout 0 -lists "$here/testdata/program/3c5f824/outcomes" -cache "$work/checkout.outcomes"
		-release "$(listed_name)" -release-build "$old" -release-cache "$old.outcomes")
	if [ -n "${COMPAT_STORY:-}" ]; then
		tell_story "$old" "${commit:0:8}"
		tell_story "$new" checkout
	elif [ -n "${COMPAT_FAMILY:-}" ]; then
		run_test "$new" TestFamily "${flags[@]}" -family "$COMPAT_FAMILY"
	else
		run_test "$new" 'TestSelf.*'
		run_test "$new" TestOutcomes "${flags[@]}" -seeds "${COMPAT_SEEDS:-1-300}"
		sed -n 's/.* used: //p' log >"$bin/trades-$(listed_name).txt"
	fi
}
