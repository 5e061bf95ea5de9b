// Package inventory reads the inventory file, which lists the hosts. It reads
// strictly, because a mistake could lead to the wrong host.
package inventory

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/knownhosts"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot/remote"
	"github.com/swactor/provisioning/contrib/strictyaml"
)

// Defaults of a host.
const (
	DefaultPort = 22
	// DefaultDir is the directory of the claims on a host. A relative path is
	// below the home directory of the user.
	DefaultDir = ".swactor"
)

// Host is one host of an inventory.
type Host struct {
	// Name is unique and identifies the claims of the host.
	Name     string
	Endpoint provisioning.SSHEndpoint
	User     string
	SSH      remote.Config   // with the key to log in with
	HostKeys []ssh.PublicKey // the host must show one of them
	Dir      string          // see [DefaultDir]
	Labels   map[string]string
	Gone     bool // the host no longer exists, and its claims are lost
}

// Place returns what must not change while the host has claims.
func (h *Host) Place() string { return fmt.Sprintf("%s (%s@%v %s)", h.Name, h.User, h.Endpoint, h.Dir) }

// document is the content of an inventory file.
type document struct {
	KnownHosts string `json:"knownHosts"`
	Hosts      []host `json:"hosts"`
}

type host struct {
	Name    string            `json:"name"`
	Host    string            `json:"host"`
	Port    int               `json:"port"`
	User    string            `json:"user"`
	Key     string            `json:"key"`
	HostKey string            `json:"hostKey"`
	Dir     string            `json:"dir"`
	Labels  map[string]string `json:"labels"`
	Gone    bool              `json:"gone"`
}

// isText reports whether a value is a text even if it looks like a number or a boolean.
func isText(path []string) bool {
	return len(path) != 3 || path[2] != "port" && path[2] != "gone" // hosts, an index and a key
}

// Read reads an inventory and the keys that it names. Paths are relative to the
// inventory. The hosts are sorted by name. The error has a line for each fault.
func Read(path string) ([]*Host, error) {
	file, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	text, err := strictyaml.ToJSONWithTexts(file, isText)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	var doc document
	parsed, found := provisioning.ParseDocument(text, &doc)
	var faults []error
	faultAt := func(field, problem string) {
		faults = append(faults, fmt.Errorf("%s:%d: %s: %s", path, parsed.Line(field), cmp.Or(field, "the file"), problem))
	}
	for _, f := range found {
		faultAt(f.Path, f.Problem)
	}
	beside := func(name string) string {
		if filepath.IsAbs(name) {
			return name
		}
		return filepath.Join(filepath.Dir(path), name)
	}
	if len(doc.Hosts) == 0 {
		faultAt("hosts", "an inventory needs at least one host")
	}
	var known ssh.HostKeyCallback
	if doc.KnownHosts != "" {
		if known, err = knownhosts.New(beside(doc.KnownHosts)); err != nil {
			faultAt("knownHosts", err.Error())
		}
	}
	var hosts []*Host
	names, places := make(map[string]bool), make(map[string]bool)
	for i, entry := range doc.Hosts {
		fault := func(field, problem string) { faultAt(fmt.Sprintf("hosts[%d].%s", i, field), problem) }
		for _, required := range [][2]string{{"host", entry.Host}, {"user", entry.User}, {"key", entry.Key}} {
			if required[1] == "" {
				fault(required[0], "is missing")
			}
		}
		if problem := hostProblem(entry.Host); problem != "" {
			fault("host", problem)
		}
		port := cmp.Or(entry.Port, DefaultPort)
		if port != int(uint16(port)) {
			fault("port", "must be from 1 to 65535")
		}
		h := &Host{
			Endpoint: provisioning.SSHEndpoint{Host: entry.Host, Port: uint16(port)},
			User:     entry.User, Dir: cmp.Or(entry.Dir, DefaultDir), Labels: entry.Labels, Gone: entry.Gone,
		}
		h.Name = cmp.Or(entry.Name, h.Endpoint.String())
		if names[h.Name] {
			fault("name", fmt.Sprintf("another host is called %q", h.Name))
		}
		// The claim of such a host would be listed twice, and one of them ended.
		place := h.Endpoint.String() + " " + h.Dir
		if places[place] {
			fault("host", fmt.Sprintf("another entry is for the same directory of %v", h.Endpoint))
		}
		names[h.Name], places[place] = true, true
		if h.SSH.Key, err = readKey(beside(entry.Key)); err != nil && entry.Key != "" {
			fault("key", err.Error())
		}
		switch {
		case entry.HostKey != "":
			key, _, _, _, err := ssh.ParseAuthorizedKey([]byte(entry.HostKey))
			if err != nil {
				fault("hostKey", "is not a public key as in a .pub file")
			}
			h.HostKeys = []ssh.PublicKey{key}
		case doc.KnownHosts == "":
			fault("hostKey", "is missing, and there is no knownHosts")
		case known != nil:
			if h.HostKeys = knownKeys(known, h.Endpoint); len(h.HostKeys) == 0 {
				fault("host", fmt.Sprintf("the known hosts have no key of %v", h.Endpoint))
			}
		}
		hosts = append(hosts, h)
	}
	if err := errors.Join(faults...); err != nil {
		return nil, err
	}
	slices.SortFunc(hosts, func(a, b *Host) int { return cmp.Compare(a.Name, b.Name) })
	return hosts, nil
}

// hostProblem says why a text cannot be the name or the address of a host, or returns "".
func hostProblem(host string) string {
	_, _, err := net.SplitHostPort(host)
	switch {
	case strings.Contains(host, "@"):
		return "must not have a user; use the field user"
	case strings.ContainsAny(host, "/,* \t\r\n"):
		return "must be one name or address"
	case err == nil:
		return "must not have a port; use the field port"
	}
	return ""
}

// readKey reads a private key. Errors never contain any part of it.
func readKey(path string) (ssh.Signer, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if info.Mode().Perm()&0o077 != 0 {
		return nil, fmt.Errorf("%s is accessible to others; chmod 600 it", path)
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	return ssh.ParsePrivateKey(text)
}

// nobodysKey is a key that no host has. Checking it makes knownhosts return the
// known keys in its error.
type nobodysKey struct{ ssh.PublicKey }

func (nobodysKey) Type() string    { return "none" }
func (nobodysKey) Marshal() []byte { return nil }

// knownKeys returns the keys of a host in the known hosts file, without revoked
// keys and those of certificate authorities.
func knownKeys(known ssh.HostKeyCallback, at provisioning.SSHEndpoint) (keys []ssh.PublicKey) {
	somewhere := &net.TCPAddr{IP: net.IPv4zero} // hosts are found by name only
	if wants, ok := errors.AsType[*knownhosts.KeyError](known(at.String(), somewhere, nobodysKey{})); ok {
		for _, want := range wants.Want {
			if known(at.String(), somewhere, want.Key) == nil {
				keys = append(keys, want.Key)
			}
		}
	}
	return keys
}
