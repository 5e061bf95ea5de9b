// This file serves the certificate of home.certFile, follows its renewals, and warns before its end.

package access

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/findings"
)

// expiryNotice is how long before its end a certificate gets a warning. A short-lived one gets it in the last quarter
// of its life, because ACME clients renew when a third is left.
const expiryNotice = 14 * 24 * time.Hour

const (
	certificateSubject findings.Subject = "home.certFile"
	renewalSubject     findings.Subject = "renewal of home.certFile"
)

// certificate is the last usable content of home.certFile and home.keyFile.
type certificate struct {
	file *config.File

	mu       sync.Mutex
	pair     *tls.Certificate
	unusable error // why the files were not taken at the last look
}

func openCertificate(file *config.File) (*certificate, error) {
	pair, err := readCertificate(file)
	if err != nil {
		return nil, err
	}
	return &certificate{file: file, pair: pair}, nil
}

func readCertificate(file *config.File) (*tls.Certificate, error) {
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
	return &pair, nil
}

// get is the GetCertificate of a [tls.Config].
func (c *certificate) get(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.pair, nil
}

// renew reads the files again. It keeps the certificate that works if they are unusable, as they are for a moment
// when a renewal has written only one of the two.
func (c *certificate) renew(now time.Time) {
	next, err := readCertificate(c.file)
	c.mu.Lock()
	defer c.mu.Unlock()
	if err == nil && c.checkDates(c.pair.Leaf, now) == nil {
		err = c.checkDates(next.Leaf, now)
	}
	if c.unusable = err; err != nil {
		return
	}
	if !bytes.Equal(next.Leaf.Raw, c.pair.Leaf.Raw) {
		slog.Info("the certificate is renewed", "until", next.Leaf.NotAfter)
	}
	c.pair = next
}

// checkDates returns an error if machines would refuse a certificate at this time.
func (c *certificate) checkDates(leaf *x509.Certificate, now time.Time) error {
	switch {
	case now.After(leaf.NotAfter):
		return c.file.Errorf("home.certFile", "has expired on %s, so no machine can report; renew it", dateOf(leaf.NotAfter))
	case now.Before(leaf.NotBefore):
		return c.file.Errorf("home.certFile", "is not valid before %s, so no machine can report yet; check the clock of this host", dateOf(leaf.NotBefore))
	}
	return nil
}

// findings says whether the certificate in use has expired or soon will, and whether its files are unusable.
func (c *certificate) findings(now time.Time) (found []findings.Finding) {
	c.mu.Lock()
	defer c.mu.Unlock()
	leaf := c.pair.Leaf
	if err := c.checkDates(leaf, now); err != nil {
		// A certificate that was just issued may be ahead of this host's clock, which passes by itself.
		found = append(found, findings.Finding{Subject: certificateSubject, Err: err, Fails: now.After(leaf.NotAfter)})
	} else if leaf.NotAfter.Sub(now) < min(expiryNotice, leaf.NotAfter.Sub(leaf.NotBefore)/4) {
		found = append(found, findings.Finding{Subject: certificateSubject, Err: c.file.Errorf("home.certFile",
			"expires on %s, and no machine can report after that; renew it, which needs no reload", dateOf(leaf.NotAfter))})
	}
	if c.unusable != nil {
		found = append(found, findings.Finding{Subject: renewalSubject, Err: fmt.Errorf("the earlier certificate stays in use: %w", c.unusable)})
	}
	return found
}

func dateOf(t time.Time) string { return t.UTC().Format("2006-01-02 15:04 MST") }
