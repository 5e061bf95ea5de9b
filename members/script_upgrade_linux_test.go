//go:build scripts

// This file runs the remedies of docs/programs.md on the real scripts. Beside each remedy, it runs a program that
// relies on the behavior which makes the remedy necessary.

package members

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	programs "github.com/swactor/provisioning/internal/supervise/program"
)

// remedyLines returns the values that the examples under a heading of docs/programs.md give a key.
func remedyLines(t *testing.T, heading, key string) []string {
	page, err := os.ReadFile("../docs/programs.md")
	require.NoError(t, err)
	_, section, found := strings.Cut(string(page), "\n### "+heading+"\n")
	require.True(t, found, "the page lacks the heading %q", heading)
	section, _, _ = strings.Cut(section, "\n#")

	var values []string
	for _, match := range regexp.MustCompile(`(?m)^`+key+`: (.+)$`).FindAllStringSubmatch(section, -1) {
		values = append(values, match[1])
	}
	require.NotEmpty(t, values, "no example under %q has the key %s", heading, key)
	return values
}

// asInFile returns the words that run a string of provisiond's file.
func asInFile(text string) []string { return []string{"sh", "-ec", text} }

// askingPackage returns driver.deb. It asks whether its license is accepted, and writes the answer to $OUT/answer.
func askingPackage(t *testing.T) tree {
	dir := t.TempDir()
	source := tree{
		"DEBIAN/control":   "Package: driver\nVersion: 1\nArchitecture: all\nMaintainer: Test <test@example.com>\nDescription: a driver\n",
		"DEBIAN/templates": "Template: driver/license\nType: boolean\nDefault: false\nDescription: Do you accept the license?\n",
		"DEBIAN/postinst": `#!/bin/sh -e
unset DPKG_ROOT # or debconf would look for its database below that directory
. /usr/share/debconf/confmodule
db_input critical driver/license || true
db_go
db_get driver/license
echo "$RET" >"$OUT/answer"
`}
	require.NoError(t, os.CopyFS(filepath.Join(dir, "driver"), source.fs()))
	out, err := exec.Command("dpkg-deb", "--nocheck", "--build", filepath.Join(dir, "driver"), filepath.Join(dir, "driver.deb")).CombinedOutput()
	require.NoError(t, err, "%s", out)
	archive, err := os.ReadFile(filepath.Join(dir, "driver.deb"))
	require.NoError(t, err)
	return tree{"driver.deb": string(archive)}
}

// privateApt returns variables that confine apt, dpkg and debconf to an empty root directory. It has no package
// sources, and its own locks.
func privateApt(t *testing.T) map[string]string {
	root := t.TempDir()
	const database = "Name: %[2]s\nDriver: File\nFilename: %[1]s/%[2]s.dat\n\n"
	files := tree{
		"apt.conf": fmt.Sprintf(`Dir "%[1]s";
Dir::State::status "%[1]s/var/lib/dpkg/status";
DPkg::Options { "--root=%[1]s"; "--log=%[1]s/dpkg.log"; "--force-script-chrootless,not-root,bad-path,unsafe-io"; };
`, root),
		"debconf.conf":        "Config: config\nTemplates: templates\n\n" + fmt.Sprintf(database, root, "config") + fmt.Sprintf(database, root, "templates"),
		"var/lib/dpkg/status": "",
	}
	for _, dir := range []string{"etc/apt/apt.conf.d", "etc/apt/preferences.d", "var/cache/apt/archives/partial", "var/lib/apt/lists/partial", "var/log/apt"} {
		files[dir] = "/"
	}
	require.NoError(t, os.CopyFS(root, files.fs()))
	return map[string]string{"APT_CONFIG": root + "/apt.conf", "DEBCONF_SYSTEMRC": root + "/debconf.conf"}
}

// No front end of debconf suits every setup. One that reads answers would take the second line of the piped script
// for an answer, and the setup would go on without it.
func TestScript_APackageReadsAnswersOnlyOnRequest(t *testing.T) {
	for _, tool := range []string{"apt-get", "dpkg-deb", "debconf"} {
		if _, err := exec.LookPath(tool); err != nil {
			t.Skipf("it needs the package tools of Debian: %v", err)
		}
	}
	remedy := remedyLines(t, "A setup answers the questions of a package", "setup")[0]
	files := askingPackage(t)
	for name, c := range map[string]struct{ setup, answer string }{
		"with the remedy":    {remedy, "true\n"},
		"without the remedy": {strings.Replace(remedy, "DEBIAN_FRONTEND=teletype", "", 1), "false\n"},
		"in a piped script":  {`printf '%s\n' 'apt-get install -y ./driver.deb' 'echo next >>"$OUT/answer"' | bash`, "false\nnext\n"},
	} {
		t.Run(name, func(t *testing.T) {
			eachBareShell(t, func(t *testing.T, r *rig) {
				env := privateApt(t)
				env["PATH"] = os.Getenv("PATH") // that of the rig may have only busybox
				r.deploy(r.offer(programs.Definition{Command: serving("up"), Setup: asInFile(c.setup), Env: env}, files), "a")
				r.awaitText("starts", "up\n")
				assert.Equal(t, c.answer, r.read("answer"))
			})
		})
	}
}

// TestScript_AHookFindsWhatTheSetupHasBuilt has the program that needs the links.
func TestScript_AHookCanBuildWithoutTouchingTheFilesOfTheCommand(t *testing.T) {
	files := tree{
		"probe":    "#!/bin/sh\necho probe >\"$1/probe\"\n",
		"check.sh": "#!/bin/sh -e\nmkdir -p build\nrm -f build/*\n./probe build\n",
	}
	served := map[string]string{`cd "$SWACTOR_FILES"; ./check.sh`: "probe"} // without a remedy
	for _, check := range remedyLines(t, "A hook writes where the setup has built", "healthCommand") {
		served[check] = "index.html"
	}
	for check, want := range served {
		t.Run(want, func(t *testing.T) {
			eachBareShell(t, func(t *testing.T, r *rig) {
				d := programs.Definition{Command: serving("up"), Setup: asInFile("mkdir build; echo page >build/index.html"), Health: asInFile(check)}
				r.deploy(r.offer(d, files), "a")
				r.await("health", "passed")
				built, err := filepath.Glob(filepath.Join(r.dir, "work/build/*"))
				require.NoError(t, err)
				assert.Equal(t, []string{filepath.Join(r.dir, "work/build", want)}, built, check)
			})
		})
	}
}
