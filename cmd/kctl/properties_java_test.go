package main

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	keystore "github.com/pavlo-v-chernykh/keystore-go/v4"
	"software.sslmate.com/src/go-pkcs12"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
)

func TestJavaKeyStoresWorkForMutualTLS(t *testing.T) {
	server := httptest.NewUnstartedServer(http.NotFoundHandler())
	server.TLS = &tls.Config{ClientAuth: tls.RequireAnyClientCert}
	server.StartTLS()
	defer server.Close()
	w, certificate, key := harness{T: t}, server.Certificate(), server.TLS.Certificates[0].PrivateKey
	ok := func(b []byte, err error) []byte {
		w.check(err)
		return b
	}
	const password = "changeit"
	var jks bytes.Buffer
	store, entry := keystore.New(), keystore.Certificate{Type: "X.509", Content: certificate.Raw}
	w.check(store.SetTrustedCertificateEntry("ca", keystore.TrustedCertificateEntry{Certificate: entry}))
	w.check(store.SetPrivateKeyEntry("me",
		keystore.PrivateKeyEntry{PrivateKey: ok(x509.MarshalPKCS8PrivateKey(key)), CertificateChain: []keystore.Certificate{entry}},
		[]byte(password)))
	w.check(store.Store(&jks, []byte(password)))
	for _, files := range [][2][]byte{
		{jks.Bytes(), jks.Bytes()},
		{
			ok(pkcs12.Modern2023.EncodeTrustStore([]*x509.Certificate{certificate}, password)),
			ok(pkcs12.Modern2023.Encode(key, certificate, nil, password)),
		},
	} {
		p := &admin.Properties{Values: map[string]string{
			"ssl.truststore.location": w.file(string(files[0])), "ssl.truststore.password": password,
			"ssl.keystore.location": w.file(string(files[1])), "ssl.keystore.password": password,
		}}
		c, err := p.TLSConfig()
		w.check(err)
		resp, err := (&http.Client{Transport: &http.Transport{TLSClientConfig: c}}).Get(server.URL)
		w.check(err)
		resp.Body.Close()
		p.Values["ssl.truststore.password"] = "wrong"
		if _, err := p.TLSConfig(); err == nil || !strings.Contains(err.Error(), "ssl.truststore.password") {
			t.Errorf("with a wrong password: %v", err)
		}
	}
}
