package sshboot

import (
	"bytes"
	"crypto/ed25519"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/pem"
	"fmt"
	"os"
	"strings"
	"unicode/utf8"

	"golang.org/x/crypto/ssh"

	"github.com/swactor/provisioning"
)

// Secret makes the SSH keys of a cluster. Each attempt has a host key of its own,
// which follows from the secret and the [provisioning.ExternalKey]. So the key is
// known before the machine boots, no store has to keep it, and a machine that gets
// the address of a dead one is recognized.
//
// Use at least 32 random bytes and keep them for as long as the machines live. A
// controller with another secret cannot log in to them; see [Config].OldSecrets.
type Secret []byte

const minSecret = 32

// ReadSecret reads a secret from a file. It drops the line ending after a text, so a file
// and an environment variable with the same text are the same secret. The error is
// [ErrConfig].
func ReadSecret(file string) (Secret, error) {
	secret, err := os.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("%w: cannot read the secret: %w", ErrConfig, err)
	}
	if utf8.Valid(secret) {
		secret = bytes.TrimRight(secret, "\r\n")
	}
	if len(secret) < minSecret {
		return nil, fmt.Errorf("%w: the secret in %s must have at least %d bytes", ErrConfig, file, minSecret)
	}
	return secret, nil
}

// Seeder is an optional interface of a [Provider] that has its own copy of the secret.
// With it, [New] refuses a provider whose machines it could not log in to, unless it is
// an [Inspector].
type Seeder interface {
	// SeedsWith reports whether new machines get the keys of this secret.
	SeedsWith(Secret) bool
}

// HostKey returns the host key of the machine of an attempt.
func (s Secret) HostKey(key provisioning.ExternalKey) ssh.Signer {
	return signer(s.key("host " + key.Token()))
}

// LoginKey returns the key that the controller logs in with.
func (s Secret) LoginKey() ssh.Signer { return signer(s.key("login")) }

func (s Secret) key(purpose string) ed25519.PrivateKey {
	h := hmac.New(sha256.New, s)
	h.Write([]byte("swactor-provisioning/v1 " + purpose))
	return ed25519.NewKeyFromSeed(h.Sum(nil))
}

func signer(key ed25519.PrivateKey) ssh.Signer {
	s, err := ssh.NewSignerFromKey(key)
	if err != nil {
		panic(err) // it takes every Ed25519 key
	}
	return s
}

// A seed gives a machine its keys when it boots. It is the same text in every create
// of an attempt, as providers with request tokens require (B2).

// CloudConfig returns a seed for cloud-init, the user data of most images. It lets the
// controller log in as root and as the default user of the image.
func (s Secret) CloudConfig(key provisioning.ExternalKey) string {
	private := strings.ReplaceAll(strings.TrimSpace(s.HostKeyFile(key)), "\n", "\n    ")
	return fmt.Sprintf(`#cloud-config
ssh_keys:
  ed25519_private: |
    %s
  ed25519_public: %s
disable_root: false
ssh_authorized_keys:
  - %s
`, private, authorized(s.HostKey(key)), authorized(s.LoginKey()))
}

// Shell returns a seed as a POSIX shell script of about 800 bytes. Run it as root
// before the SSH server starts. It lets the controller log in as root.
func (s Secret) Shell(key provisioning.ExternalKey) string {
	return fmt.Sprintf(`#!/bin/sh
umask 077
mkdir -p /etc/ssh ~root/.ssh
rm -f /etc/ssh/ssh_host_*
echo '%s' >/etc/ssh/ssh_host_ed25519_key
echo '%s' >>~root/.ssh/authorized_keys
`, strings.TrimSpace(s.HostKeyFile(key)), authorized(s.LoginKey()))
}

func authorized(key ssh.Signer) string {
	return strings.TrimSpace(string(ssh.MarshalAuthorizedKey(key.PublicKey())))
}

// HostKeyFile returns the private host key in the format of OpenSSH, for a seed of your
// own.
func (s Secret) HostKeyFile(key provisioning.ExternalKey) string {
	// OpenSSH's file PROTOCOL.key describes the format. ssh.MarshalPrivateKey returns
	// another text each time.
	public, private := s.HostKey(key).PublicKey().Marshal(), s.key("host "+key.Token())
	secret := ssh.Marshal(struct {
		Check1, Check2  uint32 // equal if the decryption was right; there is none
		Type            string
		Public, Private []byte
		Comment         string
	}{0, 0, ssh.KeyAlgoED25519, private.Public().(ed25519.PublicKey), private, ""})
	for i := byte(1); len(secret)%8 != 0; i++ {
		secret = append(secret, i)
	}
	file := ssh.Marshal(struct {
		Cipher, KDF, Options string
		Keys                 uint32
		Public, Secret       []byte
	}{"none", "none", "", 1, public, secret})
	return string(pem.EncodeToMemory(&pem.Block{Type: "OPENSSH PRIVATE KEY", Bytes: append([]byte("openssh-key-v1\x00"), file...)}))
}
