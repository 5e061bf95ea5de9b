// This file has what guards the two ports: phonehome's identity for machines, and a password for people.

package main

import (
	"crypto/rand"
	"crypto/tls"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/phonehome"
)

// access follows from the file and the state directory. A standby has one too.
type access struct {
	home         phonehome.Config
	tls          *tls.Config // nil behind a proxy
	password     string
	passwordPath string
}

// openAccess draws what is missing in dir. It draws no identity if machines are billed, which could not report to it.
// The service's own certificate also covers oldHosts.
func openAccess(file *config.File, dir string, billed bool, oldHosts ...string) (*access, error) {
	a := &access{}
	var err error
	if a.home, a.tls, err = phonehome.OpenIdentity(dir, file.Home.URL, billed, oldHosts...); err != nil {
		return nil, err
	}
	a.home.Interval, a.home.BootLogs = file.Home.Interval, file.ShowBootLog
	switch file.Home.TLS {
	case config.TLSProxy:
		a.home.CA, a.tls = "", nil
	case config.TLSFiles:
		a.home.CA = ""
		if a.tls, err = readCertificate(file); err != nil {
			return nil, err
		}
	}
	if file.Page.Password.IsSet() {
		a.passwordPath = file.Page.Password.Path()
		a.password, err = file.Page.Password.Read()
	} else {
		a.passwordPath = filepath.Join(dir, passwordName)
		a.password, err = ownPassword(a.passwordPath)
	}
	return a, err
}

func readCertificate(file *config.File) (*tls.Config, error) {
	cert, certErr := file.Home.Cert.Read()
	key, keyErr := file.Home.Key.Read()
	if err := errors.Join(certErr, keyErr); err != nil {
		return nil, err
	}
	pair, err := tls.X509KeyPair([]byte(cert), []byte(key))
	if err != nil {
		return nil, file.Errorf("home.certFile", "%w; it needs the certificates in PEM, and keyFile their key", err)
	}
	if err := pair.Leaf.VerifyHostname(file.Home.Host); err != nil {
		return nil, file.Errorf("home.certFile", "%w; machines would refuse it, so use one for the host of home.url", err)
	}
	return &tls.Config{Certificates: []tls.Certificate{pair}}, nil
}

// ownPassword reads a password, and draws it first if the file is missing or empty.
func ownPassword(path string) (string, error) {
	text, err := os.ReadFile(path)
	if password := strings.TrimSpace(string(text)); password != "" || err != nil && !errors.Is(err, fs.ErrNotExist) {
		return password, err
	}
	password := rand.Text()
	return password, os.WriteFile(path, []byte(password+"\n"), 0o600)
}
