//go:build linux

// This file type-checks the blocks of Go that are not whole programs.

package documented

import (
	"errors"
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
)

// fragmentImports are the packages that a fragment may name. A path that begins with a slash is in the library.
var fragmentImports = strings.Fields(`
	bytes context crypto/tls log log/slog net net/http os os/signal time
	/ /agents /agents/ci /clusters /fakebackend /members /metrics /phonehome /pool /service /status
	/contrib/alerttest /contrib/boltstore /contrib/ec2 /contrib/github /contrib/hetzner /contrib/libvirt /contrib/otel
	/contrib/pgstore /contrib/prometheus /contrib/replicas /contrib/sshboot /contrib/sshboot/remote
	github.com/jackc/pgx/v5/pgxpool github.com/prometheus/client_golang/prometheus go.etcd.io/etcd/client/v3
	go.opentelemetry.io/otel golang.org/x/crypto/ssh golang.org/x/time/rate`)

// surroundings declares what the fragments take from the text around them.
const surroundings = `
var (
	ctx        context.Context
	err        error
	backend    *phonehome.Backend
	provider   *ec2provisioning.Provider
	home       phonehome.Config
	secret     sshboot.Secret
	store      provisioning.Store
	shape      provisioning.ClusterShape
	config     provisioning.ControllerConfig
	controller *provisioning.Controller
	registry   *prometheus.Registry
	server     service.Server
	teardown   bool

	region, install, password, image, debianAMI, jobID string
)
`

// pageVariables has the variables that only one page uses, or that have another type there, as a list of parameters.
var pageVariables = map[string]string{
	"contrib/alerttest/README.md": "fake *fakebackend.Backend, minute time.Time",
	"contrib/libvirt/README.md":   "provider *libvirtprovisioning.Provider",
	"contrib/pgstore/README.md":   "pool *pgxpool.Pool",
	"contrib/replicas/README.md":  "endpoints []string, retry provisioning.RetryPolicy",
	"contrib/sshboot/README.md":   "yourKey ssh.Signer, itsKey ssh.PublicKey",
	"docs/capacity.md":            "gpu provisioning.NodeGroupSpec",
	"docs/embedding.md": `listener net.Listener, certificate *tls.Config,
		reconcile func(context.Context, provisioning.EffectBackend, provisioning.Store, provisioning.ClusterShape) (bool, int, time.Time, error)`,
	"docs/manager.md":            "admit func(context.Context, string, clusters.Spec, map[string]clusters.Spec) error, logger *slog.Logger",
	"docs/jobs.md":               "system agents.System",
	"examples/runners/README.md": "secret []byte, s struct{ backend *phonehome.Backend }",
}

// pageDeclarations has the types and functions that a page leaves to the reader.
var pageDeclarations = map[string]string{
	"contrib/sshboot/README.md": `
func stopJobs(context.Context, provisioning.ExternalKey) error { return nil }

type API struct {
	Create func(context.Context, string, string, provisioning.NodeShape) (provisioning.ProviderLeaseID, *http.Response, error)
}

type Provider struct {
	api     *API
	secret  sshboot.Secret
	cloud   sshboot.Cloud
	script  func(provisioning.CreateLeaseRequest) string
	find    func(context.Context, provisioning.ExternalKey) ([]sshboot.Found, error)
	destroy func(context.Context, provisioning.ProviderLeaseID) (bool, error)
}`,
}

// fragmentSubjects leaves out the blocks that are part of a page's program or of the operator, or that mirror a frozen file.
func fragmentSubjects(release docs, module string) (subjects []subject) {
	var covered []block
	for _, program := range pagePrograms(release) {
		covered = append(covered, program.parts...)
	}
	checker := &fragmentChecker{module: module, files: token.NewFileSet()}
	for _, b := range release.blocks("go") {
		mark := strings.Fields(b.mark)
		isMirror := len(mark) > 1 && (mark[0] == "example:" || mark[0] == "func:" && release[mark[1]] != nil)
		if !isMirror && b.page != operatorPage && !slices.Contains(covered, b) {
			subjects = append(subjects, subject{"fragment/" + b.String(), []string{b.page}, func(t *testing.T) error { return checker.check(t, b) }})
		}
	}
	return subjects
}

// fragmentChecker loads the imports once for all fragments.
type fragmentChecker struct {
	module string

	mutex    sync.Mutex
	files    *token.FileSet
	importer types.Importer
}

// unused matches the errors that only say that a fragment is one.
var unused = regexp.MustCompile(`(declared|imported( as \w+)?) and not used`)

func (c *fragmentChecker) check(t *testing.T, b block) error {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	if c.importer == nil {
		c.importer = c.compileImports(t)
	}
	file, err := c.parse(b)
	if err != nil {
		return err
	}
	var faults []error
	config := types.Config{Importer: c.importer, Error: func(err error) {
		if !unused.MatchString(err.Error()) {
			faults = append(faults, err)
		}
	}}
	_, _ = config.Check("fragment", c.files, []*ast.File{file}, nil) // Its error is the first of those above.
	return errors.Join(faults...)
}

// parse reads a fragment as declarations, as statements, or as fields of a group.
func (c *fragmentChecker) parse(b block) (file *ast.File, err error) {
	head := "package fragment\n"
	for _, path := range importPaths() {
		head += fmt.Sprintf("import %q\n", path)
	}
	head += surroundings + pageDeclarations[b.page] + "\n"
	text := fmt.Sprintf("\n//line %s:%d\n%s", b.page, b.line+1, b.text)
	for _, source := range []string{
		text,
		"func _(" + pageVariables[b.page] + ") error {{" + text + "}; return nil }",
		"var _ = provisioning.NodeGroupSpec{" + text + "}",
	} {
		if file, err = parser.ParseFile(c.files, "surroundings.go", head+source, parser.SkipObjectResolution); err == nil {
			break
		}
	}
	return file, err
}

func importPaths() []string {
	paths := slices.Clone(fragmentImports)
	for i, path := range paths {
		if strings.HasPrefix(path, "/") {
			paths[i] = strings.TrimSuffix(library+path, "/")
		}
	}
	return paths
}

func (c *fragmentChecker) compileImports(t *testing.T) types.Importer {
	list := mustRun(t, c.module, append([]string{"go", "list", "-export", "-f", "{{.ImportPath}}={{.Export}}"}, importPaths()...)...)
	exports := map[string]string{}
	for line := range strings.Lines(list) {
		path, file, _ := strings.Cut(strings.TrimSpace(line), "=")
		exports[path] = file
	}
	return importer.ForCompiler(c.files, "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })
}
