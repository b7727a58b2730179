package packaging

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"net"
	"testing"
	"time"

	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// certificate is the part of cert-manager's Certificate that the chart uses.
type certificate struct {
	meta.PartialObjectMetadata `json:",inline"`
	Spec                       struct {
		SecretName  string   `json:"secretName"`
		IsCA        bool     `json:"isCA"`
		CommonName  string   `json:"commonName"`
		Duration    string   `json:"duration"`
		DNSNames    []string `json:"dnsNames"`
		IPAddresses []net.IP `json:"ipAddresses"`
		Usages      []string `json:"usages"`
		PrivateKey  struct {
			Algorithm      string `json:"algorithm"`
			Size           int    `json:"size"`
			RotationPolicy string `json:"rotationPolicy"`
		} `json:"privateKey"`
		IssuerRef struct {
			Name string `json:"name"`
		} `json:"issuerRef"`
	} `json:"spec"`
}

// issuer is the part of cert-manager's Issuer that the chart uses.
type issuer struct {
	meta.PartialObjectMetadata `json:",inline"`
	Spec                       struct {
		SelfSigned *struct{} `json:"selfSigned"`
		CA         struct {
			SecretName string `json:"secretName"`
		} `json:"ca"`
	} `json:"spec"`
}

// issue creates the Secrets of the release's Certificates as cert-manager would, starting with the
// certificate authorities.
func (r *release) issue(t *testing.T) {
	type pair struct {
		cert *x509.Certificate
		key  *ecdsa.PrivateKey
	}
	encode := func(kind string, der []byte) string {
		return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
	}
	issued := map[string]pair{}
	for _, authorities := range []bool{true, false} {
		for _, c := range r.certificates {
			if c.Spec.IsCA != authorities {
				continue
			}
			key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
			check(t, err)
			own := pair{c.template(), key}
			by := r.issuers[c.Spec.IssuerRef.Name].Spec
			signer := issued[by.CA.SecretName]
			if by.SelfSigned != nil {
				signer = own
			}
			der, err := x509.CreateCertificate(rand.Reader, own.cert, signer.cert, &key.PublicKey, signer.key)
			check(t, err)
			own.cert.Raw = der
			keyDER, err := x509.MarshalECPrivateKey(key)
			check(t, err)
			issued[c.Spec.SecretName] = own
			r.secrets[c.Spec.SecretName] = map[string]string{
				"tls.crt": encode("CERTIFICATE", der), "tls.key": encode("EC PRIVATE KEY", keyDER),
				"ca.crt": encode("CERTIFICATE", signer.cert.Raw),
			}
		}
	}
}

func (c *certificate) template() *x509.Certificate {
	x := &x509.Certificate{
		Subject: pkix.Name{CommonName: c.Spec.CommonName}, DNSNames: c.Spec.DNSNames, IPAddresses: c.Spec.IPAddresses,
		NotBefore: time.Now().Add(-time.Minute), NotAfter: time.Now().AddDate(0, 0, 90),
		IsCA: c.Spec.IsCA, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageDigitalSignature,
	}
	if x.IsCA {
		x.KeyUsage |= x509.KeyUsageCertSign
	}
	extended := map[string]x509.ExtKeyUsage{
		"server auth": x509.ExtKeyUsageServerAuth, "client auth": x509.ExtKeyUsageClientAuth,
	}
	for _, name := range c.Spec.Usages {
		if usage, ok := extended[name]; ok {
			x.ExtKeyUsage = append(x.ExtKeyUsage, usage)
		}
	}
	return x
}
