//go:build proof

package firstjob

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"fmt"
	"net/http"
	"os"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/e2e/guest"
)

const runner = "#!/bin/sh\necho the runner runs as $(id -un)\n"

// releases plays the servers of Gitea and GitHub, with the paths that the scripts expect. So it tests the
// scripts, and not whether the real servers have those paths. After damage, the checksums no longer fit.
func releases(t *testing.T, damage string) http.Handler {
	var archive bytes.Buffer
	packer := gzip.NewWriter(&archive)
	files := tar.NewWriter(packer)
	for _, file := range []struct{ name, text string }{{"run.sh", runner}, {"bin/installdependencies.sh", "#!/bin/sh\ntouch /run/dependencies\n"}} {
		require.NoError(t, files.WriteHeader(&tar.Header{Name: file.name, Mode: 0o755, Size: int64(len(file.text))}))
		must(files.Write([]byte(file.text)))
	}
	require.NoError(t, files.Close())
	require.NoError(t, packer.Close())

	gitea, platform := "gitea-runner-1.2.3-linux-"+runtime.GOARCH, "linux-"+strings.Replace(runtime.GOARCH, "amd64", "x64", 1)
	routes := http.NewServeMux()
	for path, text := range map[string]string{
		"/dl.gitea.com/gitea-runner/version.json":               `{"latest": {"version": "1.2.3"}}`,
		"/dl.gitea.com/gitea-runner/1.2.3/" + gitea:             runner + damage,
		"/dl.gitea.com/gitea-runner/1.2.3/" + gitea + ".sha256": fmt.Sprintf("%x  %s\n", sha256.Sum256([]byte(runner)), gitea),
		"/api.github.com/repos/actions/runner/releases/latest": fmt.Sprintf(`{"tag_name": "v1.2.3", "body": "<!-- BEGIN SHA win-x64 -->%x\n<!-- BEGIN SHA %s -->%x"}`,
			sha256.Sum256(nil), platform, sha256.Sum256(archive.Bytes())),
		"/github.com/actions/runner/releases/download/v1.2.3/actions-runner-" + platform + "-1.2.3.tar.gz": archive.String() + damage,
	} {
		routes.HandleFunc(path, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, text) })
	}
	return routes
}

func TestRunnersAreInstalledOnlyWithTheirChecksum(t *testing.T) {
	machine := must(guest.BootWithMirror(t, "#cloud-config\n{}\n", serveMirror(t)))
	await(t, "the machine has booted", func() bool { _, err := machine.Run("test -e /run/cloud-init/result.json"); return err == nil })
	must(machine.Run("apt-get update; apt-get install -y jq"))
	sound, damaged := serve(t, releases(t, "")), serve(t, releases(t, "\n"))

	for script, start := range map[string]struct{ user, program string }{
		"install-gitea.sh":  {"root", "/usr/local/bin/gitea-runner"},
		"install-github.sh": {"runner", "/opt/actions-runner/run.sh"},
	} {
		install := func(server string) (string, error) {
			text := strings.ReplaceAll(string(must(os.ReadFile(examples+script))), "https://", server+"/")
			return machine.Run("alias apt-get=true\n" + text) // the mirror lacks Docker
		}
		out, err := install(damaged)
		assert.Error(t, err, script)
		assert.Contains(t, out, "did NOT match", script)
		must(machine.Run("test ! -e " + start.program))

		must(machine.Run("rm /etc/apt/apt.conf.d/99no-unattended-upgrades")) // each script has to write it
		must(install(sound))
		assert.Equal(t, "enabled='0'", must(machine.Run("apt-config shell enabled APT::Periodic::Enable")), script)
		assert.Equal(t, "the runner runs as "+start.user, must(machine.Run("runuser -u "+start.user+" "+start.program)))
	}
	must(machine.Run("test -e /run/dependencies"))
}
