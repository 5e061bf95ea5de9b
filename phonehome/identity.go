// This file makes and reads the secret and the certificate authority of a service, and keeps them in a directory.

package phonehome

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"time"

	"github.com/swactor/provisioning"
)

// Errors of [OpenIdentity] and [ParseIdentity].
var (
	// ErrIdentityLost: the directory has no identity, although machines depend on one.
	ErrIdentityLost = errors.New("phonehome: the identity is missing while machines are billed")
	// ErrIdentityDamaged: the text of the identity cannot be used. It is never replaced.
	ErrIdentityDamaged = errors.New("phonehome: the identity is damaged")
)

// The name of the file and the types of its PEM blocks are a stored format.
const (
	identityFile = "identity.pem"
	secretBlock  = "PHONEHOME SECRET"
	keyBlock     = "PRIVATE KEY"
	caBlock      = "CERTIFICATE"
)

// OpenIdentity returns a Config with URL, Secret and CA, and the TLS configuration for the server at that
// URL. Its host may be a DNS name or any IP address, also a private one, because machines get the CA with
// their script. The certificate also covers oldHosts, so that earlier machines can report after a move.
// If a proxy or a certificate of your own serves the URL, set CA yourself and ignore the TLS configuration.
// For an http URL on a loopback address there is no CA, and the TLS configuration is nil.
//
// The secret and the CA are in the file identity.pem in dir. The first call draws them, and makes the
// file and the directory, which only their owner can read. Back that file up with the store. All processes
// that share a store need the same one, so copy the directory to each of them before it first starts.
//
// Set billed if [provisioning.BilledInStore] finds machines. They could never report to a new identity, so
// the error is then [ErrIdentityLost] if the file is missing. Other errors are [ErrIdentityDamaged],
// [provisioning.ErrInvalidConfig] for the URL, and those of the file system.
func OpenIdentity(dir, address string, billed bool, oldHosts ...string) (Config, *tls.Config, error) {
	u, err := parseServiceURL(address)
	if err != nil {
		return Config{}, nil, err
	}
	file := filepath.Join(dir, identityFile)
	text, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		if billed {
			return Config{}, nil, fmt.Errorf("%w: restore %s, or copy it from another process of this run", ErrIdentityLost, file)
		}
		text, err = createIdentity(file)
	}
	if err != nil {
		return Config{}, nil, fmt.Errorf("phonehome: cannot open the identity: %w", err)
	}
	id, err := parseIdentity(text)
	if err != nil {
		return Config{}, nil, fmt.Errorf("%w: restore %s: %w", ErrIdentityDamaged, file, err)
	}
	return id.configs(address, u, oldHosts)
}

// ParseIdentity is like [OpenIdentity], but takes the text that [NewIdentity] has returned, or the contents
// of an identity.pem. The errors are [ErrIdentityDamaged], also for an empty text, and
// [provisioning.ErrInvalidConfig] for the URL.
func ParseIdentity(text []byte, address string, oldHosts ...string) (Config, *tls.Config, error) {
	u, err := parseServiceURL(address)
	if err != nil {
		return Config{}, nil, err
	}
	id, err := parseIdentity(text)
	if err != nil {
		return Config{}, nil, fmt.Errorf("%w: %w", ErrIdentityDamaged, err)
	}
	return id.configs(address, u, oldHosts)
}

func parseServiceURL(address string) (*url.URL, error) {
	u, err := url.Parse(address)
	if err != nil || !isSecure(address) {
		return nil, fmt.Errorf("%w: phonehome: URL must begin with https:// and a host", provisioning.ErrInvalidConfig)
	}
	return u, nil
}

// configs returns the settings of the backend and of the server at address, which has been parsed as u.
func (id identity) configs(address string, u *url.URL, oldHosts []string) (Config, *tls.Config, error) {
	config := Config{URL: address, Secret: id.secret}
	if u.Scheme == "http" {
		return config, nil, nil
	}
	certificate, err := id.issue(append([]string{u.Hostname()}, oldHosts...))
	if err != nil {
		return Config{}, nil, fmt.Errorf("%w: phonehome: cannot make a certificate for the host: %w", provisioning.ErrInvalidConfig, err)
	}
	config.CA = string(encodeBlock(caBlock, id.ca.Raw))
	return config, &tls.Config{Certificates: []tls.Certificate{certificate}, MinVersion: tls.VersionTLS12}, nil
}

// identity is what running machines depend on.
type identity struct {
	secret []byte
	ca     *x509.Certificate
	key    any // of the CA
}

// The certificates do not expire, and hold on a machine whose clock is not set yet. Machines keep their
// CA for life, so an expiry could only cut them off. RFC 5280 reserves this end for such certificates.
var (
	validFrom  = time.Date(1970, 1, 1, 0, 0, 0, 0, time.UTC)
	validUntil = time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC)
)

func encodeBlock(kind string, content []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: content})
}

// NewIdentity draws an identity for replicas that share no directory, but a store of secrets, as in
// Kubernetes. The result is the text of an identity.pem, and contains private keys. Store it before you use
// it, in such a way that the first of two replicas wins, and give the stored text to [ParseIdentity].
//
// A machine trusts only the identity that it was started with. So if the stored
// one is missing while [provisioning.BilledInStore] finds machines, restore it instead of drawing another.
func NewIdentity() ([]byte, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	// The CA is as small as it can be, because it travels in the user data, of which vast.ai takes only 4,048 characters.
	template := &x509.Certificate{Subject: pkix.Name{CommonName: "phonehome CA"}, NotBefore: validFrom, NotAfter: validUntil,
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign}
	ca, caErr := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	private, keyErr := x509.MarshalPKCS8PrivateKey(key)
	secret := make([]byte, minSecret)
	rand.Read(secret) // it never fails
	return slices.Concat(encodeBlock(secretBlock, secret), encodeBlock(keyBlock, private), encodeBlock(caBlock, ca)), errors.Join(caErr, keyErr)
}

// createIdentity writes a new identity, and returns what the file then has. The file appears whole or
// not at all. If two processes start at once, the first wins: a link, unlike a rename, replaces nothing.
func createIdentity(file string) ([]byte, error) {
	text, err := NewIdentity()
	if err != nil {
		return nil, err
	}
	dir := filepath.Dir(file)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	draft, err := os.CreateTemp(dir, identityFile+".*") // with mode 0600
	if err != nil {
		return nil, err
	}
	_, err = draft.Write(text)
	if err = errors.Join(err, draft.Sync(), draft.Close()); err == nil {
		if err = os.Link(draft.Name(), file); errors.Is(err, fs.ErrExist) {
			err = nil
		}
	}
	if err := errors.Join(err, os.Remove(draft.Name()), syncDir(dir), syncDir(filepath.Dir(dir))); err != nil {
		return nil, err
	}
	return os.ReadFile(file)
}

// syncDir lets a new entry of a directory survive a loss of power. Windows has no such call, and a
// service may lack the right to read the directory above its own.
func syncDir(dir string) error {
	f, err := os.Open(dir)
	if errors.Is(err, fs.ErrPermission) {
		return nil
	} else if err != nil {
		return err
	}
	if runtime.GOOS != "windows" {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// parseIdentity skips blocks of other types, which a later release may add.
func parseIdentity(text []byte) (identity, error) {
	pair, err := tls.X509KeyPair(text, text) // which checks that the key is that of the certificate
	if err != nil {
		return identity{}, err
	}
	ca, err := x509.ParseCertificate(pair.Certificate[0])
	if err != nil {
		return identity{}, err
	}
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type == secretBlock && len(block.Bytes) >= minSecret {
			return identity{block.Bytes, ca, pair.PrivateKey}, nil
		}
	}
	return identity{}, errors.New("it has no secret")
}

// issue returns a certificate for a server. Its key is new and stays in memory.
func (id identity) issue(hosts []string) (tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return tls.Certificate{}, err
	}
	template := &x509.Certificate{Subject: pkix.Name{CommonName: "phonehome server"}, NotBefore: id.ca.NotBefore, NotAfter: id.ca.NotAfter,
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}}
	for _, host := range hosts {
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	certificate, err := x509.CreateCertificate(rand.Reader, template, id.ca, key.Public(), id.key)
	return tls.Certificate{Certificate: [][]byte{certificate}, PrivateKey: key}, err
}
