//go:build scripts

package members

import (
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning/internal/test/verify"
)

// site runs install.sh by itself. The files go to the directory work.
type site struct {
	t     *testing.T
	shell []string
	dir   string
}

func eachSite(t *testing.T, test func(*testing.T, site)) {
	if testing.Short() {
		t.Skip("it starts processes")
	}
	t.Parallel()
	for _, shell := range shells {
		t.Run(shell[0], func(t *testing.T) {
			if _, err := exec.LookPath(shell[0]); err != nil {
				t.Skip(err)
			}
			test(t, site{t, shell, filepath.Join(t.TempDir(), "a home")})
		})
	}
}

func (s site) path(name string) string { return filepath.Join(s.dir, "work", name) }

// command returns a shell that runs code in a process group of its own. fsys may be nil.
func (s site) command(fsys fs.FS, code string) *exec.Cmd {
	require.NoError(s.t, os.MkdirAll(s.dir, 0o755))
	digest := ""
	if fsys != nil {
		a := mustPack(s.t, fsys)
		digest = a.Digest()
		require.NoError(s.t, os.WriteFile(filepath.Join(s.dir, digest+".archive"), a.Bytes(), 0o600))
	}
	// A sync shows nothing here, and would wait for the writes of all other tests.
	prologue := "set -f; umask 077; sync() { :; }; home=$PWD store=. files=$PWD/work program_files=" + digest + "\n"
	prologue += `say() { printf 'said: %s\n' "$*"; }` + "\n"
	cmd := exec.Command(s.shell[0], slices.Concat(s.shell[1:], []string{"-c", prologue + compact(installSource) + code})...)
	cmd.Dir, cmd.SysProcAttr = s.dir, &syscall.SysProcAttr{Setpgid: true}
	return cmd
}

// install returns the log.
func (s site) install(fsys fs.FS) string {
	s.t.Helper()
	log, err := s.command(fsys, "install_files").CombinedOutput()
	require.NoError(s.t, err, "%s", log)
	assert.NoDirExists(s.t, filepath.Join(s.dir, ".swactor-stage"))
	assert.NotContains(s.t, string(log), "members: ", "only say marks a line, which keeps it out of the output of a task")
	return string(log)
}

// change writes files as a command would.
func (s site) change(files tree) {
	for name := range files {
		require.NoError(s.t, os.RemoveAll(s.path(name)))
	}
	require.NoError(s.t, os.CopyFS(s.path("."), files.fs()))
}

// read returns what is in place, and the files and links that were moved aside, by their former paths.
func (s site) read() (files, aside tree) {
	files, aside = tree{}, tree{}
	work := os.DirFS(s.path("."))
	require.NoError(s.t, fs.WalkDir(work, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || name == "." {
			return err
		}
		text := "/"
		if d.Type() == fs.ModeSymlink {
			text, err = fs.ReadLink(work, name)
			text = "->" + text
		} else if !d.IsDir() {
			var content []byte
			content, err = fs.ReadFile(work, name)
			text = string(content)
		}
		if steps := strings.SplitN(name, "/", 3); steps[0] != ".swactor-aside" {
			delete(files, filepath.Dir(name))
			files[name] = text
		} else if !d.IsDir() {
			aside[steps[2]] += text
		}
		return err
	}))
	return files, aside
}

// installCases use different names, so that one installation takes them all.
var installCases = []struct{ old, written, next, want, aside tree }{
	// A path that does not differ is left alone.
	{old: tree{"seed": "1"}, written: tree{"seed": "my seed", "db/rows": "my rows"}, next: tree{"seed": "1"}, want: tree{"seed": "my seed", "db/rows": "my rows"}},
	// What is still as it was shipped goes without a trace.
	{old: tree{"code": "1", "gone/deep/x": "1", "link": "->code"}, next: tree{"code": "2", "empty": "/", "link": "->empty"}},
	{old: tree{"a": "1", "b/x": "1"}, next: tree{"a/x": "2", "b": "2"}},
	{old: tree{"v/x": "1", "c": "->v", "d/x": "1"}, next: tree{"v/x": "1", "c/x": "1", "d": "->v"}},
	// What is in the way moves aside.
	{old: tree{"conf": "1"}, written: tree{"conf": "my conf"}, next: tree{"conf": "2"}, aside: tree{"conf": "my conf"}},
	{written: tree{"dump": "my dump"}, next: tree{"dump": "2"}, aside: tree{"dump": "my dump"}},
	{old: tree{"e/x": "1"}, written: tree{"e/cache": "my cache"}, next: tree{"e": "2"}, aside: tree{"e/cache": "my cache"}},
	{old: tree{"f/x": "1"}, written: tree{"f": "my f"}, next: tree{"f/x": "1", "f/y": "2"}, aside: tree{"f": "my f"}},
	{old: tree{"g": "1"}, written: tree{"g": "->db/rows"}, next: tree{"g": "2"}, aside: tree{"g": "->db/rows"}},
	// What is not in the way stays.
	{old: tree{"h/data": "1", "h/x": "1"}, written: tree{"h/data": "my data"}, want: tree{"h/data": "my data"}},
	{written: tree{"disk/x": "my disk", "i": "->disk"}, next: tree{"i/y": "2"}, want: tree{"disk/x": "my disk", "disk/y": "2", "i": "->disk"}},
}

func mergeInstallCases() (old, written, next, want, aside tree) {
	old, written, next, want, aside = tree{}, tree{}, tree{}, tree{}, tree{}
	for _, c := range installCases {
		if c.want == nil {
			c.want = c.next
		}
		maps.Copy(old, c.old)
		maps.Copy(written, c.written)
		maps.Copy(next, c.next)
		maps.Copy(want, c.want)
		maps.Copy(aside, c.aside)
	}
	return old, written, next, want, aside
}

func (s site) assertHas(want, wantAside tree, why ...any) {
	s.t.Helper()
	files, aside := s.read()
	require.Equal(s.t, want, files, why...)
	require.Equal(s.t, wantAside, aside, why...)
}

func TestInstall_TouchesOnlyWhatDiffers(t *testing.T) {
	old, written, next, want, aside := mergeInstallCases()
	eachSite(t, func(t *testing.T, s site) {
		assert.Empty(t, s.install(old.fs()))
		s.change(written)
		log := s.install(next.fs())
		s.assertHas(want, aside)
		assert.Contains(t, log, "changed conf, which moves to "+s.path(".swactor-aside/1/conf"))
		assert.Contains(t, log, "no longer has h/data")
		assert.Equal(t, len(aside)+1, strings.Count(log, "\n"), log)
		assert.Empty(t, s.install(next.fs()))

		private := next.fs()
		private["seed"].Mode = 0o640
		assert.Empty(t, s.install(private))
		s.assertHas(want, aside, "a new mode replaces no file")
		for name, mode := range map[string]fs.FileMode{"seed": 0o640, "code": 0o644, "empty": 0o755} {
			info, err := os.Stat(s.path(name))
			require.NoError(t, err)
			assert.Equal(t, mode, info.Mode().Perm(), name)
		}

		s.install(nil)
		s.assertHas(tree{"seed": "my seed", "db/rows": "my rows", "h/data": "my data", "disk/x": "my disk", "i": "->disk"}, aside)
	})
}

// faultAt returns code that installs, and runs a fault before the given call of a program that writes. It counts them in
// the file steps.
func faultAt(step int, fault string) string {
	return fmt.Sprintf(`step() {
			printf x >>"$home/steps"; read -r steps <"$home/steps"
			[ ${#steps} != %d ] || { echo the fault >"$home/fault"; %s; }
		}
		sync() { step; }
		for tool in cat chmod mkdir mv rm sort tar uniq; do eval "$tool() { step && command $tool \"\$@\"; }"; done
		install_files`, step, fault)
}

func TestInstall_GoesOnAfterAFaultAtAnyStep(t *testing.T) {
	old, written, next, want, aside := mergeInstallCases()
	eachSite(t, func(t *testing.T, s site) {
		s.install(old.fs())
		s.change(written)
		// interrupt returns a copy of the site, and false if the installation has fewer steps.
		interrupt := func(step int, fault string) (site, bool) {
			c := site{t, s.shell, t.TempDir()}
			require.NoError(t, os.CopyFS(c.dir, os.DirFS(s.dir)))
			log, err := c.command(next.fs(), faultAt(step, fault)).CombinedOutput()
			hasFailed := os.Remove(filepath.Join(c.dir, "fault")) == nil
			require.True(t, hasFailed || err == nil, "%s", log)
			return c, hasFailed
		}
		step, stride := 1, 1
		if !verify.Full() { // the shells share half of the steps
			step, stride = 1+slices.IndexFunc(shells, func(shell []string) bool { return shell[0] == s.shell[0] }), 2*len(shells)
		}
		const powerCut, fullDisk = "kill -KILL 0", "false"
		for ; ; step += stride {
			c, wasCut := interrupt(step, powerCut)
			if !wasCut {
				break
			}
			c.install(old.fs())
			files, moved := c.read()
			for name, text := range written {
				require.Contains(t, []string{files[name], moved[name]}, text, "the way back from step %d", step)
			}
			require.Subset(t, files, tree{"code": "1", "a": "1", "c": "->v", "d/x": "1", "gone/deep/x": "1"}, step)
			require.NotContains(t, files, "empty", step)

			for _, fault := range []string{powerCut, fullDisk} {
				c, hasFailed := interrupt(step, fault)
				require.True(t, hasFailed)
				c.install(next.fs())
				c.assertHas(want, aside, "%s at step %d", fault, step)
			}
		}
		assert.Greater(t, step, 30)
	})
}

// The disk gets one more block in each turn, so that each write fails once.
func TestInstall_AFullDiskLosesNothing(t *testing.T) {
	if err := exec.Command("unshare", "-rm", "mount", "-t", "tmpfs", "none", t.TempDir()).Run(); err != nil {
		t.Skip("it needs a mount namespace: ", err)
	}
	eachSite(t, func(t *testing.T, s site) {
		s.install(tree{"code": "1", "conf": "1"}.fs())
		s.change(tree{"conf": "mine"})
		next := tree{"code": "2", "conf": "2"}
		inner := s.command(next.fs(), `mount -t tmpfs -o size=256k none "$home" && cp -a . "$home" || exit
			cat /dev/zero >"$home/ballast"
			blocks=$(($(wc -c <"$home/ballast") / 4096))
			until install_files; do
				[ $((blocks -= 1)) -ge 0 ] && truncate -s $((blocks * 4096)) "$home/ballast" && echo full || exit
			done
			rm -r work && cp -a "$files" .`)
		cmd := exec.Command("unshare", append([]string{"-rm"}, inner.Args...)...)
		cmd.Dir = s.dir
		log, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s", log)
		assert.Contains(t, string(log), "full\n")
		s.assertHas(next, tree{"conf": "mine"})
	})
}

func TestInstall_TakesOddNames(t *testing.T) {
	names := []string{"-rf", " a  b ", "*", `back\nslash\`, `it's "$(x)"`, "tab\t", "größe", "x: OK", "?", "%s", "a|b&", strings.Repeat("long", 50)}
	eachSite(t, func(t *testing.T, s site) {
		for _, text := range []string{"1", "2"} {
			files := tree{}
			for _, name := range names {
				files[name+"/"+name], files["links/"+name] = text, "->"+name+text
			}
			assert.Empty(t, s.install(files.fs()))
			s.assertHas(files, tree{})
		}
		s.install(nil)
		s.assertHas(tree{}, tree{})
	})
}

func TestInstall_StartsNoProcessForEachFile(t *testing.T) {
	eachSite(t, func(t *testing.T, s site) {
		files := tree{}
		for _, text := range []string{"1", "2"} {
			for i := range verify.Target(3000, 500) {
				files[fmt.Sprintf("%d/%d", i%10, i)] = fmt.Sprint(text, i)
			}
			require.NoError(t, s.command(files.fs(), faultAt(0, "false")).Run())
		}
		s.assertHas(files, tree{})
		steps, err := os.ReadFile(filepath.Join(s.dir, "steps"))
		require.NoError(t, err)
		assert.Less(t, len(steps), 100+len(files)/20)
	})
}

// GNU coreutils 9.11 and uutils 0.9 quote such names in the output of "sha256sum -c".
func TestAFileIsDeletedHoweverItsNameIsPrinted(t *testing.T) {
	eachSite(t, func(t *testing.T, s site) {
		s.install(tree{"split=test": "1", "a: OK": "2", "it's  ": "3", "main": "4"}.fs())
		s.change(tree{"a: OK": "changed"})
		const quoting = `sha256() { sha256sum "$@" | sed "s/^\(.*\): /'\1': /"; }; install_files`
		log, err := s.command(tree{"main": "5"}.fs(), quoting).CombinedOutput()
		require.NoError(t, err, "%s", log)
		files, aside := s.read()
		assert.Equal(t, tree{"a: OK": "changed", "main": "5"}, files)
		assert.Empty(t, aside)
	})
}
