package shelltext

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestBashism(t *testing.T) {
	for _, text := range []string{
		"train &>log", "train &>>log", "train |& tee log", "source venv/bin/activate", "[[ -e a ]]", "((n++))", "a=(1 2)", "a+=b", "cat <<<a",
		"diff <(a) b", "echo ${a/b/c}", "echo ${a:1}", `echo $'\n'`, "mkdir a/{b,c}", "for i in {1..3}; do a; done", "set -euo pipefail",
		`[ "$a" == b ]`, "function f { a; }", "declare -i n", `echo "$(pushd a)"`, "train --seed $RANDOM",
	} {
		assert.NotEmpty(t, Bashism(text), text)
		assert.Zero(t, ErrorLine(text), text)
	}
	for _, text := range []string{
		"", "train >log 2>&1 &", "echo 'a &> b' # source", "bash -c 'source a'", "cat <<'E'\n[[ a ]]\nE", "find . -exec rm {} +",
		"export a=b; echo ${a%%,*} $((1 + 2))", `curl -d '{"a":1,"b":2}'`, "cp source target", "docker ps --format {{.ID}}",
		"echo $((" + strings.Repeat("(", 1<<20),
	} {
		assert.Empty(t, Bashism(text), "%.50s", text)
	}
	assert.Equal(t, 2, ErrorLine("train\necho 'done"))
}

// Stores have digests of these results. A new version of the parser must not change them.
func TestWithExec(t *testing.T) {
	for _, want := range []string{
		"exec train", "# note\nA='b c' exec train \\\n  --fast &>log # too", `exec "$PYTHON" <(a; b)`, "exec cat <<E\na\nE", "É=1; a",
		"a; b", "a | b", "a && b", "a &", "! a", "A=b", "source a", "time a", "export A=b", "[ -e a ]", "[[ -e a ]]", "a 'b",
	} {
		assert.Equal(t, want, WithExec(strings.Replace(want, "exec ", "", 1)))
		assert.Equal(t, want, WithExec(want))
	}
}

func TestCalls(t *testing.T) {
	assert.Equal(t, []Call{{"cd", "my app"}, {"$DIR/run", "$", "$", "$"}, {"nproc"}}, Calls(`cd 'my app' && A=b exec "${DIR}"/run *.py ${A:-b} $(nproc)`))
}
