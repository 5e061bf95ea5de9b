// Package access has what guards the two ports: phonehome's identity and a certificate for machines, and a password
// for people.
//
// It reads and draws these files. It opens no port, and does not know the store.
package access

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
	"github.com/swactor/provisioning/cmd/provisiond/internal/findings"
	"github.com/swactor/provisioning/cmd/provisiond/internal/statedir"
	"github.com/swactor/provisioning/phonehome"
)

// Access follows from the file and the state directory. A standby has one too.
type Access struct {
	Home         phonehome.Config
	TLS          *tls.Config  // nil behind a proxy
	certificate  *certificate // nil unless it comes from home.certFile
	Password     string       // empty if it cannot be read, so that nobody gets in
	PasswordPath string
	passwordErr  error
}

// Read draws what is missing in dir. It draws no identity if machines are billed, which could not report to it.
// The service's own certificate also covers oldHosts. The certificate of spare, which may be nil, serves if home.certFile is unusable.
// With a scratch directory, it writes only there.
func Read(file *config.File, dir string, billed bool, spare *Access, scratch statedir.Scratch, oldHosts ...string) (*Access, error) {
	a := new(Access)
	if !billed {
		dir = scratch.UnlessThere(dir, statedir.Identity)
	}
	_, err := config.ReadSmall(filepath.Join(dir, statedir.Identity))
	if errors.Is(err, config.ErrBlocked) { // OpenIdentity would wait for ever, and reports all other errors
		return nil, err
	}
	if a.Home, a.TLS, err = phonehome.OpenIdentity(dir, file.Home.URL, billed, oldHosts...); err != nil {
		return nil, err
	}
	a.Home.Interval, a.Home.BootLogs, a.Home.IgnoreSetupErrors = file.Home.Interval, file.ShowBootLog, !file.RequireSetup
	switch file.Home.TLS {
	case config.TLSProxy:
		a.Home.CA, a.TLS = "", nil
	case config.TLSFiles:
		a.Home.CA = ""
		if a.certificate, err = openCertificate(file); err != nil {
			if spare == nil || spare.certificate == nil {
				return nil, err
			}
			a.certificate = spare.certificate
		}
		a.TLS = &tls.Config{GetCertificate: a.certificate.get}
	}
	if file.Page.Password.IsSet() {
		a.PasswordPath = file.Page.Password.Path()
		a.Password, a.passwordErr = file.Page.Password.Read()
	} else {
		a.PasswordPath = filepath.Join(cmp.Or(string(scratch), dir), statedir.Password)
		a.Password, a.passwordErr = ownPassword(a.PasswordPath)
	}
	return a, nil
}

// Findings says what keeps machines or people out, now or soon.
func (a *Access) Findings(now time.Time) (found []findings.Finding) {
	if a.certificate != nil {
		found = a.certificate.findings(now)
	}
	if a.passwordErr != nil {
		found = append(found, findings.Failure("page.passwordFile", fmt.Errorf("the page and the metrics have no password, so nobody gets in: %w", a.passwordErr)))
	}
	return found
}

// Renew reads the certificate again, if that comes from home.certFile.
func (a *Access) Renew(now time.Time) {
	if a.certificate != nil {
		a.certificate.renew(now)
	}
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
