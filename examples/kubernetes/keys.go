// This file has the Data of a cluster: its site in clear text, and its keys sealed.

package main

import (
	"crypto/cipher"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
	"k8s.io/client-go/util/cert"
	"k8s.io/client-go/util/keyutil"

	"github.com/swactor/provisioning"
)

// data is the Data of a Spec.
type data struct {
	Site
	SealedKeys []byte `json:"sealedKeys"`
}

// keys are what the control-plane machines share. kubeadm makes all other certificates from them. Each is in PEM, and
// a CA has its certificate and its key.
type keys struct {
	CA                string `json:"ca"`
	EtcdCA            string `json:"etcdCA"`
	FrontProxyCA      string `json:"frontProxyCA"`
	ServiceAccountKey string `json:"serviceAccountKey"`
}

// access is what it takes to reach a cluster.
type access struct {
	Site
	keys
}

var errNoData = errors.New("the cluster has no endpoint yet")

// newData makes new keys, and seals them so that they open only for this run.
func newData(sealer cipher.AEAD, run provisioning.RunID, site Site) ([]byte, error) {
	var k keys
	for name, text := range map[string]*string{"kubernetes": &k.CA, "etcd-ca": &k.EtcdCA, "front-proxy-ca": &k.FrontProxyCA} {
		template := &x509.Certificate{Subject: pkix.Name{CommonName: name}, IsCA: true, BasicConstraintsValid: true,
			KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageDigitalSignature}
		certificate, key, err := issue(template, 10*365*24*time.Hour, nil)
		if err != nil {
			return nil, err
		}
		*text = string(certificate) + string(key)
	}
	key, err := keyutil.MakeEllipticPrivateKeyPEM()
	if err != nil {
		return nil, err
	}
	k.ServiceAccountKey = string(key)
	text, err := json.Marshal(k)
	if err != nil {
		return nil, err
	}
	return json.Marshal(data{site, sealer.Seal(nil, nil, text, []byte(run))})
}

func parseData(text []byte) (d data, err error) {
	if len(text) == 0 {
		return d, errNoData
	}
	err = json.Unmarshal(text, &d)
	return d, err
}

func siteOf(text []byte) (Site, error) {
	d, err := parseData(text)
	return d.Site, err
}

func openData(sealer cipher.AEAD, run provisioning.RunID, text []byte) (a access, err error) {
	d, err := parseData(text)
	if err != nil {
		return a, err
	}
	if text, err = sealer.Open(nil, nil, d.SealedKeys, []byte(run)); err != nil {
		return a, fmt.Errorf("the keys of the cluster do not open with KAAS_KEY: %w", err)
	}
	a.Site = d.Site
	err = json.Unmarshal(text, &a.keys)
	return a, err
}

// issue returns a new certificate and its key in PEM. Without a CA, the certificate signs itself.
func issue(template *x509.Certificate, life time.Duration, ca *tls.Certificate) (certificate, key []byte, err error) {
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	if ca == nil {
		ca = &tls.Certificate{Leaf: template, PrivateKey: private}
	}
	template.NotBefore = time.Now().Add(-5 * time.Minute) // clocks differ
	template.NotAfter = time.Now().Add(life)
	signed, err := x509.CreateCertificate(rand.Reader, template, ca.Leaf, private.Public(), ca.PrivateKey)
	if err != nil {
		return nil, nil, err
	}
	if certificate, err = cert.EncodeCertificates(&x509.Certificate{Raw: signed}); err != nil {
		return nil, nil, err
	}
	key, err = keyutil.MarshalPrivateKeyToPEM(private)
	return certificate, key, err
}

// user returns the credentials of a user in a group.
func (a access) user(name, group string, life time.Duration) (*clientcmdapi.AuthInfo, error) {
	ca, err := tls.X509KeyPair([]byte(a.CA), []byte(a.CA))
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{Subject: pkix.Name{CommonName: name, Organization: []string{group}},
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}
	certificate, key, err := issue(template, life, &ca)
	return &clientcmdapi.AuthInfo{ClientCertificateData: certificate, ClientKeyData: key}, err
}

// kubeconfig returns the text of a kubeconfig. It has the certificate of the CA, and not its key.
func (a access) kubeconfig(user *clientcmdapi.AuthInfo) ([]byte, error) {
	certificates, err := cert.ParseCertsPEM([]byte(a.CA))
	if err != nil {
		return nil, err
	}
	ca, err := cert.EncodeCertificates(certificates...)
	if err != nil {
		return nil, err
	}
	const name = "kaas"
	return clientcmd.Write(clientcmdapi.Config{
		Clusters:       map[string]*clientcmdapi.Cluster{name: {Server: "https://" + a.Endpoint, CertificateAuthorityData: ca}},
		AuthInfos:      map[string]*clientcmdapi.AuthInfo{name: user},
		Contexts:       map[string]*clientcmdapi.Context{name: {Cluster: name, AuthInfo: name}},
		CurrentContext: name,
	})
}
