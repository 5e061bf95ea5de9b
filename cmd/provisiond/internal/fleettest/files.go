// Package fleettest has the files and the fake servers that the tests of several packages share. Only tests import it.
package fleettest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
)

// File is the name that a command looks for.
const File = "provisiond.yaml"

// MixedFile has a group for Slurm and one for Gitea.
const MixedFile = `run: lab
home: {url: "https://10.0.0.5:8443"}
providers:
  aws: {ec2: {region: eu-west-1}}
systems:
  cluster: {slurm: {}}
  git: {gitea: {url: "https://git.example.com", scope: acme, tokenFile: token}}
groups:
  cpu: {shape: {image: a, instanceType: b}, jobs: {system: cluster, node: CPUs=8, max: 5}}
  ci: {shape: {image: a, instanceType: b}, jobs: {system: git, labels: [linux], max: 5}}
`

// Parse returns the MixedFile after some edits, which are pairs of an old and a new text.
func Parse(t *testing.T, edits ...string) *config.File {
	file, err := config.Parse([]byte(strings.NewReplacer(edits...).Replace(MixedFile)), "/etc/p.yaml")
	require.NoError(t, err)
	return file
}

// ParseGroups returns a file with local machines and these groups.
func ParseGroups(t *testing.T, groups string) *config.File {
	t.Helper()
	file, err := config.Parse([]byte(`run: lab
home: {url: "https://127.0.0.1:8443"}
providers: {here: {local: {}}}
groups: {`+groups+"}\n"), filepath.Join(t.TempDir(), File))
	require.NoError(t, err)
	return file
}

// GiteaFiles returns a function that parses edits of a file whose Gitea has one job for linux in its queue.
func GiteaFiles(t *testing.T) func(edits ...string) *config.File {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/jobs") && r.FormValue("page") == "1" {
			io.WriteString(w, `{"total_count": 1, "jobs": [{"id": 1, "status": "queued", "labels": ["linux"]}]}`)
			return
		}
		io.WriteString(w, `{"total_count": 0}`)
	}))
	t.Cleanup(server.Close)
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "token"), []byte("secret"), 0o600))
	return func(edits ...string) *config.File {
		file, err := config.Parse([]byte(strings.NewReplacer(edits...).Replace(`run: lab
home: {url: "https://fleet.invalid:8443/home"}
providers: {here: {local: {}}}
systems: {git: {gitea: {url: "`+server.URL+`", scope: acme, tokenFile: token, webhookSecretFile: token}}}
groups:
  old: {jobs: {labels: [linux], max: 5, warm: [{count: 2, days: mon-fri, from: "08:00", to: "19:00", zone: UTC}]}}
`)), filepath.Join(dir, File))
		require.NoError(t, err)
		return file
	}
}

// WithSecondImage returns the providers and the groups of a file for UseEC2.
func WithSecondImage(image string) string {
	return `providers: {aws: {ec2: {region: eu-west-1}}}
groups:
  w: {count: 1, command: [a], shape: {image: ami-0a1b2c3d, instanceType: m7i.large},
      capacity: {alternatives: [{name: a}, {name: b, shape: {zone: eu-west-1b, image: ` + image + `}}]}}
`
}

// Put makes a file appear with all its content.
func Put(t *testing.T, path, content string) {
	draft := filepath.Join(filepath.Dir(path), "draft")
	require.NoError(t, os.WriteFile(draft, []byte(content), 0o600))
	require.NoError(t, os.Rename(draft, path))
}

// Issue writes cert.pem and key.pem for an IP address into dir, and returns roots that trust only that certificate.
func Issue(t *testing.T, dir, host string, from time.Time, life time.Duration) *x509.CertPool {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	template := &x509.Certificate{NotBefore: from, NotAfter: from.Add(life), IPAddresses: []net.IP{net.ParseIP(host)}}
	signed, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	require.NoError(t, err)
	private, err := x509.MarshalPKCS8PrivateKey(key)
	require.NoError(t, err)
	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: signed})
	Put(t, filepath.Join(dir, "cert.pem"), string(text))
	Put(t, filepath.Join(dir, "key.pem"), string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})))
	roots := x509.NewCertPool()
	require.True(t, roots.AppendCertsFromPEM(text))
	return roots
}

// GiteaGroup has the parts of a file with one group for Gitea. Its verb takes the address of that.
const GiteaGroup = `providers: {here: {local: {}}}
groups: {ci: {jobs: {labels: [linux], max: 2}}}
systems: {git: {gitea: {url: %q, scope: acme, tokenFile: token}}}
`
