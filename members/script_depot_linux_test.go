//go:build scripts

// This file lets a rig serve programs, take outputs, and lose its power.

package members

import (
	"archive/tar"
	"bytes"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning/internal/format/archive"
	programs "github.com/swactor/provisioning/internal/supervise/program"
	"github.com/swactor/provisioning/internal/test/verify"
)

// depot answers the transfers of a rig.
type depot struct {
	bodies    sync.Map // by query
	faults    sync.Map // a transferFault by the name in the query
	delivered sync.Map // the content of each RUN/PATH
}

// transferFault answers in place of the depot, which would have sent body.
type transferFault func(w http.ResponseWriter, r *http.Request, body []byte)

func (d *depot) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	name, value, _ := strings.Cut(r.URL.RawQuery, "=")
	stored, has := d.bodies.Load(r.URL.RawQuery)
	body, _ := stored.([]byte)
	switch fault, fails := d.faults.Load(name); {
	case fails:
		fault.(transferFault)(w, r, body)
	case name == "outputs":
		d.receive(w, r, value)
	case has:
		w.Write(body)
	default:
		http.NotFound(w, r)
	}
}

func (d *depot) receive(w http.ResponseWriter, r *http.Request, run string) {
	stream, err := io.ReadAll(r.Body)
	for entries := tar.NewReader(bytes.NewReader(stream)); err == nil; {
		var h *tar.Header
		if h, err = entries.Next(); err == nil {
			var content []byte
			content, err = io.ReadAll(entries)
			d.delivered.Store(filepath.Join(run, h.Name), string(content))
		}
	}
	if err != io.EOF {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	io.WriteString(w, "# delivered\na note of the service\n")
}

func (r *rig) delivered(path string) any {
	content, _ := r.depot.delivered.Load(path)
	return content
}

// inject lets the transfers of a name fail. The result waits until one more has begun to.
func (r *rig) inject(name string, fault transferFault) (awaitHit func()) {
	hits := make(chan struct{}, 1000)
	r.depot.faults.Store(name, transferFault(func(w http.ResponseWriter, request *http.Request, body []byte) {
		hits <- struct{}{}
		fault(w, request, body)
	}))
	return func() {
		r.eventually("a transfer of "+name, func() bool { return len(hits) > 0 })
		<-hits
	}
}

func sendHalf(w http.ResponseWriter, r *http.Request, body []byte) {
	io.CopyN(io.Discard, r.Body, 700)
	w.Header().Set("Content-Length", strconv.Itoa(len(body)+1))
	w.Write(body[:len(body)/2])
	w.(http.Flusher).Flush()
}

func stall(w http.ResponseWriter, r *http.Request, body []byte) {
	io.Copy(io.Discard, r.Body)
	sendHalf(w, r, body)
	<-r.Context().Done()
}

// tree has the content of files by their paths. "/" stands for an empty directory, and "->TARGET" for a link. A file
// that begins with "#!" is executable.
type tree map[string]string

func (files tree) fs() fstest.MapFS {
	fsys := make(fstest.MapFS)
	for path, text := range files {
		switch target, isLink := strings.CutPrefix(text, "->"); {
		case isLink:
			fsys[path] = &fstest.MapFile{Mode: fs.ModeSymlink, Data: []byte(target)}
		case text == "/":
			fsys[path] = &fstest.MapFile{Mode: fs.ModeDir | 0o755}
		case strings.HasPrefix(text, "#!"):
			fsys[path] = &fstest.MapFile{Mode: 0o755, Data: []byte(text)}
		default:
			fsys[path] = &fstest.MapFile{Mode: 0o644, Data: []byte(text)}
		}
	}
	return fsys
}

func mustPack(t *testing.T, fsys fs.FS) *archive.Archive {
	a, err := archive.Pack(fsys, nil)
	require.NoError(t, err)
	return a
}

// offer returns the digest of a program, which the machine can now fetch. $OUT is the directory of the rig.
func (r *rig) offer(d programs.Definition, files tree) string {
	if files != nil {
		a := mustPack(r.t, files.fs())
		d.Files = a.Digest()
		r.depot.bodies.Store("files="+d.Files, a.Bytes())
	}
	if d.Env == nil {
		d.Env = make(map[string]string)
	}
	d.Env["OUT"] = r.dir
	r.depot.bodies.Store("program="+d.Digest(), []byte(d.Script()))
	return d.Digest()
}

// want answers with a program and further assignments.
func (r *rig) want(digest string, more ...string) {
	r.answer(fmt.Sprintf("list='db 0 1 host up\n'\nswactor_rules='whole-try own-directory'\nsecrets=\nswactor_program=%s\n%s\n",
		digest, strings.Join(more, "\n")), false)
}

// deploy takes the steps of a keeper, up to the start.
func (r *rig) deploy(digest, release string, more ...string) {
	r.t.Helper()
	r.want(digest, "order=wait")
	r.await("program", digest)
	r.want(digest, "order=stop", "swactor_release="+release)
	r.await("running", "")
	// Like a keeper, it orders only one start in each round.
	r.want(digest, append(more, "swactor_release="+release, `[ -z "$next" ] || [ "$next" != "$round" ] || order=wait`)...)
	r.await("release", release)
}

// awaitText waits until a file has as many bytes as want, and compares them.
func (r *rig) awaitText(file, want string) {
	r.t.Helper()
	r.eventually(file+" has "+want, func() bool { return len(r.read(file)) >= len(want) })
	require.Equal(r.t, want, r.read(file))
}

// cutPower kills all processes that work in the directory of the rig, and boots.
func (r *rig) cutPower() {
	r.killScript()
	r.eventually("all processes have ended", func() bool {
		links, _ := filepath.Glob("/proc/[0-9]*/cwd") // the pattern is valid
		isOff := true
		for _, link := range links {
			if dir, err := os.Readlink(link); err == nil && strings.HasPrefix(dir+"/", r.dir+"/") {
				if id, err := strconv.Atoi(strings.Split(link, "/")[2]); err == nil && syscall.Kill(id, syscall.SIGKILL) == nil {
					isOff = false
				}
			}
		}
		return isOff
	})
	r.boot()
	r.next()
}

func (r *rig) killScript() {
	require.NoError(r.t, r.agent.Process.Kill())
	require.EqualError(r.t, r.agent.Wait(), "signal: killed")
}

// restartScript does what phonehome does after the death of the script.
func (r *rig) restartScript() {
	r.killScript()
	r.boot("SWACTOR_AGAIN=1")
	r.next()
}

// eachBareShell runs a test on a new machine whose BootSpec has no command. The short form takes only sh.
func eachBareShell(t *testing.T, test func(*testing.T, *rig)) {
	eachOf(t, shells[:verify.Target(len(shells), 1)], Commands{Command: []string{}}, func(t *testing.T, r *rig) {
		defer func() {
			r.depot.faults.Clear()
			if t.Failed() {
				t.Log(r.read("log"))
			}
		}()
		r.write(".swactor-pid", "") // as the present phonehome has it
		r.want("")
		r.cutPower()
		test(t, r)
	})
}
