package main

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	keystore "github.com/pavlo-v-chernykh/keystore-go/v4"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"software.sslmate.com/src/go-pkcs12"
)

func TestJAASInEachOfKafkasForms(t *testing.T) {
	for options, want := range map[string]string{
		`username="a" password="b\"c\\";`:                "\x00a\x00b\"c\\",
		`username='a' password='p=s;s"w' ;`:              "\x00a\x00p=s;s\"w",
		`username=a password=b-c;`:                       "\x00a\x00b-c",
		`password = 'username="x"' /* old */ username=a`: "\x00a\x00username=\"x\"",
		`username=a password='secret;`:                   "a quote is not closed",
		`username=a password=my secret;`:                 "quote a value that contains spaces, = or ;",
		`username=a;`:                                    "needs both username=... and password=...",
	} {
		p := &properties{values: map[string]string{"sasl.mechanism": "PLAIN", "sasl.jaas.config": "org.example.Module required " + options}}
		opt, err := p.sasl()
		got := fmt.Sprint(err)
		if err == nil {
			cl, _ := kgo.NewClient(opt)
			_, login, _ := cl.OptValue(kgo.SASL).([]sasl.Mechanism)[0].Authenticate(t.Context(), "")
			cl.Close()
			got = string(login)
		}
		if !strings.HasSuffix(got, want) || strings.Contains(got, "secret") {
			t.Errorf("%s: %q", options, got)
		}
	}
}

func FuzzJAAS(f *testing.F) {
	f.Add(`M required username='a' password="b\"c" /* d */;`)
	f.Fuzz(func(t *testing.T, text string) {
		_, _ = jaasOptions(text)
		got, err := jaasOptions("M required password='" + strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(text) + "';")
		if err != nil || got["password"] != text {
			t.Fatalf("%q, %v", got, err)
		}
	})
}

func TestJavaStoresServeMutualTLS(t *testing.T) {
	server := httptest.NewUnstartedServer(http.NotFoundHandler())
	server.TLS = &tls.Config{ClientAuth: tls.RequireAnyClientCert}
	server.StartTLS()
	defer server.Close()
	w, certificate, key := witness{T: t}, server.Certificate(), server.TLS.Certificates[0].PrivateKey
	ok := func(b []byte, err error) []byte {
		w.check(err)
		return b
	}
	const password = "changeit"
	var jks bytes.Buffer
	store, entry := keystore.New(), keystore.Certificate{Type: "X.509", Content: certificate.Raw}
	w.check(store.SetTrustedCertificateEntry("ca", keystore.TrustedCertificateEntry{Certificate: entry}))
	w.check(store.SetPrivateKeyEntry("me", keystore.PrivateKeyEntry{PrivateKey: ok(x509.MarshalPKCS8PrivateKey(key)), CertificateChain: []keystore.Certificate{entry}}, []byte(password)))
	w.check(store.Store(&jks, []byte(password)))
	for _, files := range [][2][]byte{
		{jks.Bytes(), jks.Bytes()},
		{ok(pkcs12.Modern2023.EncodeTrustStore([]*x509.Certificate{certificate}, password)), ok(pkcs12.Modern2023.Encode(key, certificate, nil, password))},
	} {
		p := &properties{values: map[string]string{
			"ssl.truststore.location": w.file(string(files[0])), "ssl.truststore.password": password,
			"ssl.keystore.location": w.file(string(files[1])), "ssl.keystore.password": password,
		}}
		c, err := p.tlsConfig()
		w.check(err)
		resp, err := (&http.Client{Transport: &http.Transport{TLSClientConfig: c}}).Get(server.URL)
		w.check(err)
		resp.Body.Close()
		p.values["ssl.truststore.password"] = "wrong"
		if _, err := p.tlsConfig(); err == nil || !strings.Contains(err.Error(), "ssl.truststore.password") {
			t.Errorf("with a wrong password: %v", err)
		}
	}
}
