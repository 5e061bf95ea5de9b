// This file has what guards the two ports: phonehome's identity for machines, and a password for people.

package main

import (
	"cmp"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/phonehome"
)

// access follows from the file and the state directory. A standby has one too.
type access struct {
	home         phonehome.Config
	tls          *tls.Config  // nil behind a proxy
	certificate  *certificate // nil unless it comes from home.certFile
	password     string       // empty if it cannot be read, so that nobody gets in
	passwordPath string
	passwordErr  error
	scratch      scratch
}

// readAccess draws what is missing in dir. It draws no identity if machines are billed, which could not report to it.
// The service's own certificate also covers oldHosts. spare, which may be nil, serves if home.certFile is unusable.
// With a scratch directory, it writes only there.
func readAccess(file *config.File, dir string, billed bool, spare *certificate, scratch scratch, oldHosts ...string) (*access, error) {
	a := &access{scratch: scratch}
	if !billed {
		dir = scratch.unlessThere(dir, identityName)
	}
	_, err := config.ReadSmall(filepath.Join(dir, identityName))
	if errors.Is(err, config.ErrBlocked) { // OpenIdentity would wait for ever, and reports all other errors
		return nil, err
	}
	if a.home, a.tls, err = phonehome.OpenIdentity(dir, file.Home.URL, billed, oldHosts...); err != nil {
		return nil, err
	}
	a.home.Interval, a.home.BootLogs, a.home.RequireSetup = file.Home.Interval, file.ShowBootLog, file.RequireSetup
	switch file.Home.TLS {
	case config.TLSProxy:
		a.home.CA, a.tls = "", nil
	case config.TLSFiles:
		a.home.CA = ""
		if a.certificate, err = openCertificate(file); err != nil && spare == nil {
			return nil, err
		} else if err != nil {
			a.certificate = spare
		}
		a.tls = &tls.Config{GetCertificate: a.certificate.get}
	}
	if file.Page.Password.IsSet() {
		a.passwordPath = file.Page.Password.Path()
		a.password, a.passwordErr = file.Page.Password.Read()
	} else {
		a.passwordPath = filepath.Join(cmp.Or(string(scratch), dir), passwordName)
		a.password, a.passwordErr = ownPassword(a.passwordPath)
	}
	return a, nil
}

// findings says what keeps machines or people out, now or soon.
func (a *access) findings(now time.Time) (found []finding) {
	if a.certificate != nil {
		found = a.certificate.findings(now)
	}
	if a.passwordErr != nil {
		found = append(found, failure("page.passwordFile", fmt.Errorf("the page and the metrics have no password, so nobody gets in: %w", a.passwordErr)))
	}
	return found
}

// ownPassword reads a password, and draws it first if the file is missing or empty.
func ownPassword(path string) (string, error) {
	text, err := config.ReadSmall(path)
	if password := strings.TrimSpace(string(text)); password != "" || err != nil && !errors.Is(err, fs.ErrNotExist) {
		return password, err
	}
	password := rand.Text()
	return password, os.WriteFile(path, []byte(password+"\n"), 0o600)
}
