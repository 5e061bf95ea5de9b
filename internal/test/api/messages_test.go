package api

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// An operator has commands, keys and buttons, but cannot call Resume or set HaltAfter. So no string of the
// product may contain a name that this repository exports, unless only a programmer can get it:
//
//   - a panic
//   - the refusal of a Config: what a constructor or a validate method says, and what is wrapped together with
//     ErrInvalidConfig or ErrConfig. A SettingError is for operators wherever it stands.
//   - what the packages for tests say, and the declarations in notForOperators
//   - the stable words of conditions, which programs match: the reasons, those of waits, and the actions of their remedies
//
// The name of an operation, such as CreateLease, is that of a method too, but it gets into a message at run time.
// So the test also finds each place that prints an OperationKind. A sentence has to use OperationKind.Words.
//
// Programs store the names of operations, stages and events, and dashboards and alerts select by them. So they stay
// where they are values: in String and MarshalText, in JSON, in the journal, in labels of metrics and in attributes of the log.
func TestMessagesNameNothingOfGo(t *testing.T) {
	found, err := goNamesInMessages(os.DirFS(root))
	require.NoError(t, err)
	for _, place := range slices.Sorted(maps.Keys(found)) {
		if !slices.Contains(notForOperators, place) {
			t.Errorf("%s: say it in plain words:\n\t%s", place, strings.Join(found[place], "\n\t"))
		}
	}
	for _, place := range notForOperators {
		assert.Contains(t, found, place, "it names nothing of Go any more, so remove it from notForOperators")
	}
}

// stableWords has the files that define the words of conditions.
var stableWords = []string{"condition/reasons.go", "contrib/kube/words.go"}

// notForOperators has a file and a declaration in it.
var notForOperators = []string{
	// Only a mistake in a program leads to these: in its Config, in a hook, or in the order of its calls.
	"executor.go ErrNoDeliver", "driver_replay.go checkSize", "service/server.go listen",
	"config.go limitsFor", "config.go wholeShapeFaults",
	"internal/scaling/sizing/tenant.go Check", "internal/scaling/reserve/keeper.go noStopper",
	"contrib/ec2/access.go checkNetwork", "contrib/ec2/userdata.go addUserData", "contrib/gce/boot.go bootEntry",

	// Only the author of a hook can act on these.
	"clusters/check.go warning", "clusters/data.go errDataOvertaken", "clusters/data.go whyNoData", "clusters/ensure.go errNotFinalized",

	// provisiond packs by patterns of its own, so only the author of a Program gets these.
	"internal/format/checkout/pack.go Pack", "internal/format/checkout/pack.go Settle", "internal/format/checkout/pack.go whyCommandFails",

	// Only the user of a manager gets the Go names in these; see TestOnlyTheVocabularyNamesProvisiond.
	vocabularyFile + " EndRest", vocabularyFile + " Logs",

	// provisiond recognizes this error, and names its own command instead.
	"hold.go ErrUnclaimed",

	// These are no messages of ours, but texts that are stored or hashed, or the words of another system.
	"shape_desired.go contentDigest", "event_journal.go apply", "contrib/replicas/answer.go storedTeardown",
	"internal/core/tag/tag.go names",
	"agents/gitea/client.go errNotFound", "agents/gitea/webhook.go ServeHTTP",
	"agents/slurm/nodes.go faults", "agents/slurm/nodes.go listNodes",
	"contrib/ec2/launch.go tagName", "contrib/gce/refusal.go isAbsent", "contrib/github/boot.go Probe",
	"contrib/libvirt/domain.go DefaultTemplate", "contrib/vastai/api.go cannotStart", "contrib/vsphere/session.go machines",

	// These give the name of an operation to programs: as an attribute of the log, a label of a metric or the name of a span.
	"event_log.go attrs", "contrib/prometheus/collector.go Collect",
	"contrib/otel/recorder.go Observe", "contrib/otel/recorder.go count", "contrib/otel/recorder.go trace",
	// This is for the trace of every single call, which has the names of the journal. The status page shows no such event.
	"event.go call",
}

var (
	notProduct  = regexp.MustCompile(`^(\..+|examples|testdata|tools|reasons|action|wait|fakebackend|\w*test)$`) // a directory
	refuser     = regexp.MustCompile(`^(New\w*|[vV]alidated?)$`)
	configError = regexp.MustCompile(`^Err(Invalid)?Config$`)
	// writesSentences has the packages whose texts may begin with a capital letter. Elsewhere, "Resume destroys them" names a method.
	writesSentences = regexp.MustCompile(`^(status|internal/conditions/notices|cmd/provisiond/internal/(cli|daemon|fleet|leader|reclaim|tryout)|contrib/(otel|prometheus))$`)
	// textsIn finds the texts of the files that are not Go, with one of two groups.
	textsIn = map[string]*regexp.Regexp{
		".js":   regexp.MustCompile("\"([^\"\n]*)\"|`([^`\n]*)`"),
		".html": regexp.MustCompile(`>([^<"]+)<|title="([^"]*)"`),
		".yml":  regexp.MustCompile(`summary: '?(.*)|description: (.*)`),
	}

	// word matches a verb of fmt too, so that it does not become a part of the next word. It includes what shows that
	// a word is another system's, as in Retry-After or State=CLOUD.
	word      = regexp.MustCompile(`%[-+#.\d]*\w|[\w/-]+=?`)
	camelCase = regexp.MustCompile(`[a-z][A-Z]|[A-Z]{2}[a-z]{2}`)
	// english matches the exported names that are also abbreviations or proper names.
	english = regexp.MustCompile(`^([A-Z\d]+s?|Azure|Compute|Gitea|GitHub|Slurm)$`)
)

// goNamesInMessages returns the strings that contain an exported name, by their file and declaration.
func goNamesInMessages(tree fs.FS) (map[string][]string, error) {
	set := token.NewFileSet()
	var files []*ast.File
	others := make(map[string][]string) // the texts of the page and of the alerts, by their file
	err := fs.WalkDir(tree, ".", func(name string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && notProduct.MatchString(d.Name()) {
			return fs.SkipDir
		}
		texts := textsIn[path.Ext(name)]
		if err != nil || texts == nil && path.Ext(name) != ".go" || strings.HasSuffix(name, "_test.go") || slices.Contains(stableWords, name) {
			return err
		}
		source, err := fs.ReadFile(tree, name)
		if err != nil {
			return err
		}
		if texts != nil {
			for _, match := range texts.FindAllStringSubmatch(string(source), -1) {
				others[name] = append(others[name], match[1]+match[2])
			}
			return nil
		}
		file, err := parser.ParseFile(set, name, source, 0)
		files = append(files, file)
		return err
	})
	if err != nil {
		return nil, err
	}
	exported, found := exportedNames(files), operationsInMessages(set, files)
	for file, texts := range others {
		for _, text := range texts {
			if name := goNameIn(text, exported, true); name != "" {
				found[file] = append(found[file], fmt.Sprintf("%s in %.100q", name, text))
			}
		}
	}
	for _, file := range files {
		ast.PreorderStack(file, nil, func(n ast.Node, around []ast.Node) bool {
			literal, ok := n.(*ast.BasicLit)
			if !ok || literal.Kind != token.STRING {
				return true
			}
			text, _ := strconv.Unquote(literal.Value) // the parser has accepted it
			if isData(literal, text, around) || isForProgrammers(around) {
				return true
			}
			at := set.Position(literal.Pos())
			if name := goNameIn(text, exported, writesSentences.MatchString(path.Dir(at.Filename))); name != "" {
				place := at.Filename + " " + declarationOf(around)
				found[place] = append(found[place], fmt.Sprintf("line %d: %s in %.100q", at.Line, name, text))
			}
			return true
		})
	}
	return found, nil
}

func exportedNames(files []*ast.File) map[string]bool {
	exported := make(map[string]bool)
	for _, file := range files {
		for n := range ast.Preorder(file) {
			for _, name := range namesOf(n) {
				exported[name.Name] = name.IsExported()
			}
		}
	}
	return exported
}

func namesOf(n ast.Node) []*ast.Ident {
	switch n := n.(type) {
	case *ast.FuncDecl:
		return []*ast.Ident{n.Name}
	case *ast.TypeSpec:
		return []*ast.Ident{n.Name}
	case *ast.ValueSpec:
		return n.Names
	case *ast.Field:
		return n.Names
	}
	return nil
}

// declarationOf returns the name of the outermost declaration.
func declarationOf(around []ast.Node) string {
	for _, n := range around {
		if names := namesOf(n); names != nil {
			return names[0].Name
		}
	}
	return ""
}

// lastName returns Errorf for fmt.Errorf, and "" for what is no name.
func lastName(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.Ident:
		return e.Name
	case *ast.SelectorExpr:
		return e.Sel.Name
	}
	return ""
}

// isData reports whether a string is no message, but a pattern, a key or the name of a value.
func isData(literal *ast.BasicLit, text string, around []ast.Node) bool {
	for _, n := range around {
		if call, ok := n.(*ast.CallExpr); ok && lastName(call.Fun) == "MustCompile" {
			return true
		}
	}
	isWord := !strings.Contains(text, " ")
	if isWord && strings.Contains(text, ".") { // a path or a code, such as InvalidAMIID.NotFound
		return true
	}
	switch parent := around[len(around)-1].(type) {
	case *ast.ImportSpec, *ast.Field, *ast.CaseClause, *ast.IndexExpr:
		return true
	case *ast.BinaryExpr:
		return parent.Op != token.ADD || isWord
	case *ast.KeyValueExpr: // "when" is a column of a table for the manual
		return parent.Key == literal || lastName(parent.Key) == "when" || lastName(parent.Key) == "Field" || isWord && lastName(parent.Key) == ""
	case *ast.CompositeLit:
		_, isList := parent.Type.(*ast.ArrayType)
		return isWord && isList
	case *ast.CallExpr:
		return isWord && lastName(parent.Fun) != "New"
	}
	return false
}

func isForProgrammers(around []ast.Node) bool {
	isConfigError := func(e ast.Expr) bool { return configError.MatchString(lastName(e)) }
	for _, n := range slices.Backward(around) {
		switch n := n.(type) {
		case *ast.CompositeLit:
			if lastName(n.Type) == "SettingError" {
				return false
			}
		case *ast.CallExpr:
			if lastName(n.Fun) == "invalid" { // packages with many settings make their SettingErrors with it
				return false
			}
			if lastName(n.Fun) == "panic" || slices.ContainsFunc(n.Args, isConfigError) {
				return true
			}
		case *ast.FuncDecl:
			return refuser.MatchString(n.Name.Name)
		}
	}
	return false
}

// goNameIn returns the first exported name in a text, or "". A name such as Machines may begin a sentence.
func goNameIn(text string, exported map[string]bool, isSentence bool) string {
	for _, at := range word.FindAllStringIndex(text, -1) {
		before, name := strings.TrimSpace(text[:at[0]]), text[at[0]:at[1]]
		beginsSentence := before == "" && isSentence || strings.HasSuffix(text[:at[0]], ". ") || strings.HasSuffix(text[:at[0]], "\n")
		if exported[name] && !english.MatchString(name) && (!beginsSentence || camelCase.MatchString(name)) {
			return name
		}
	}
	return ""
}

func TestGoNamesInMessagesAreFound(t *testing.T) {
	const api = "package p\ntype Config struct{ HaltAfter, Max, Machines, URL int }\nfunc Resume() {}\n"
	for source, isFound := range map[string]bool{
		`func f() error { return errors.New("the store is lost; Resume destroys them") }`: true,
		`func f() string { return "Resume destroys them" }`:                               true,
		`func f() string { return "Resume" }`:                                             true,
		`var texts = map[int]text{1: {"Resume", ""}}`:                                     true,
		`func f() { log.Warn("it is full, and Max is %d") }`:                              true,
		`func f() { log.Warn("it has halted. HaltAfter is too low") }`:                    true,
		`func f() { add("raise Config.Max" + more) }`:                                     true,
		`func New() error { return &SettingError{Field: "URL", Problem: "needs a Max"} }`: true,
		`func New() error { return &SettingError{Field: "Max", Problem: "is too low"} }`:  false,
		`func New() error { return errors.New("Max is required") }`:                       false,
		`func f() error { return fmt.Errorf("%w: Max is 0", p.ErrInvalidConfig) }`:        false,
		`func f() { panic("Resume was called twice") }`:                                   false,
		`func f() string { return "check the URL. Machines cannot reach it" }`:            false,
		`var names = [...]string{"Resume"}`:                                               false,
	} {
		found, err := goNamesInMessages(fstest.MapFS{"api.go": {Data: []byte(api)}, "q/q.go": {Data: []byte("package q\n" + source)}})
		require.NoError(t, err)
		assert.Equal(t, isFound, len(found) > 0, source)
	}
	found, err := goNamesInMessages(fstest.MapFS{"api.go": {Data: []byte(api)}, "page.js": {Data: []byte("show(`Machines: 3; Max is ${max}`)")}})
	require.NoError(t, err)
	assert.Equal(t, map[string][]string{"page.js": {`Max in "Machines: 3; Max is ${max}"`}}, found)
}
