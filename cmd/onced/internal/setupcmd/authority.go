package setupcmd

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
	"net"
	"path/filepath"
	"time"

	"github.com/onced/onced/internal/certificate"
)

const (
	authorityYears  = 30
	certificateDays = 3650
	clockSkew       = 24 * time.Hour // A certificate also works on a machine whose clock is behind by this much.
)

// commonNames are in the certificate of every node. HAProxy expects "onced". The other name can resolve to all nodes, for
// clients that take only one address.
var commonNames = []string{"onced", "onced.internal", "localhost", "127.0.0.1", "::1"}

// authority signs the certificates of the nodes' APIs.
type authority struct{ tls.Certificate }

// newAuthority adds the files of a new authority to f.
func newAuthority(f files) (authority, error) {
	template := &x509.Certificate{
		// With distinct names, a caller can trust the authorities of several clusters.
		Subject:               pkix.Name{CommonName: "onced authority " + rand.Text()[:8]},
		NotAfter:              time.Now().AddDate(authorityYears, 0, 0),
		KeyUsage:              x509.KeyUsageCertSign,
		BasicConstraintsValid: true,
		IsCA:                  true,
		MaxPathLenZero:        true,
	}
	if err := (authority{}).sign(f, "ca", template); err != nil {
		return authority{}, err
	}
	pair, err := tls.X509KeyPair(f["ca.crt"], f["ca.key"])
	return authority{pair}, err
}

func readAuthority(dir string) (authority, error) {
	pair, err := certificate.ReadPair(filepath.Join(dir, "ca.crt"), filepath.Join(dir, "ca.key"))
	if err != nil {
		return authority{}, fmt.Errorf("reading the authority in %s: %w", dir, err)
	}
	return authority{pair}, nil
}

// issue adds a new key and its certificate to the folder of a node in f.
func (a authority) issue(f files, n node, days int) error {
	template := &x509.Certificate{
		Subject:               pkix.Name{CommonName: "onced " + n.Name},
		NotAfter:              time.Now().AddDate(0, 0, days),
		KeyUsage:              x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
		BasicConstraintsValid: true,
	}
	if template.NotAfter.After(a.Leaf.NotAfter) {
		return fmt.Errorf("--days: the authority expires earlier, on %s", a.Leaf.NotAfter.Format(time.DateOnly))
	}
	for _, name := range append([]string{n.host}, commonNames...) {
		if ip := net.ParseIP(name); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, name)
		}
	}
	return a.sign(f, n.Name+"/tls", template)
}

// sign adds the files name.key and name.crt to f. With the zero authority, the certificate is self-signed.
func (a authority) sign(f files, name string, template *x509.Certificate) error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	if a.Leaf == nil {
		a.Leaf, a.PrivateKey = template, key
	}
	template.NotBefore = time.Now().Add(-clockSkew)
	signed, signErr := x509.CreateCertificate(rand.Reader, template, a.Leaf, key.Public(), a.PrivateKey)
	private, keyErr := x509.MarshalPKCS8PrivateKey(key)
	f[name+".crt"] = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: signed})
	f[name+".key"] = pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})
	return errors.Join(signErr, keyErr)
}
