# Prints each struct of the release whose JSON names no longer stand together in any struct of the checkout. A search for the
# single names misses the renaming of a common one, such as "attempt". The files and Go names of the structs may change.
#
# Usage: awk -f structs.awk side=release FILE... side=checkout FILE...

/struct \{$/ {
	stack[++depth] = ++count
	sideOf[count] = side
	place[count] = FILENAME ":" FNR
	if ($1 == "type") typeName[count] = $2
	next
}

!depth { next }

match($0, /json:"[A-Za-z0-9]+/) {
	owner = stack[$1 == "}" ? depth - 1 : depth] # the tag of a nested struct follows its brace
	names[owner] = names[owner] " " substr($0, RSTART + 6, RLENGTH - 6)
}

$1 ~ /^}/ { depth--; next }

# An embedded type lends its names.
NF == 1 || $2 == "//" {
	sub(/.*[*.]/, "", $1)
	embeds[stack[depth]] = embeds[stack[depth]] " " $1
}

# allNames adds the names of the embedded types. level ends the search, because a type may embed one of the same name.
function allNames(id, level,    found, types, total, i, other) {
	found = names[id]
	total = level < 3 ? split(embeds[id], types) : 0
	for (i = 1; i <= total; i++) {
		for (other in typeName) {
			if (typeName[other] == types[i] && sideOf[other] == "checkout") found = found allNames(other, level + 1)
		}
	}
	return found
}

function isKept(released,    wanted, total, id, found) {
	total = split(names[released], wanted)
	for (id in offered) {
		found = 0
		while (found < total && index(offered[id], " " wanted[found + 1] " ")) found++
		if (found == total) return 1
	}
	return 0
}

END {
	for (id = 1; id <= count; id++) {
		if (sideOf[id] == "checkout") offered[id] = allNames(id, 0) " "
	}
	for (id = 1; id <= count; id++) {
		if (sideOf[id] != "release" || names[id] == "") continue
		compared++
		if (!isKept(id)) {
			print "no struct has all JSON names of " place[id] ":" names[id]
			status = 1
		}
	}
	if (!compared) print "found nothing to compare in the release"
	exit status || !compared
}
