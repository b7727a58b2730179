package admin

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/security/certs"
	"github.com/karstlog/karst/internal/security/clientauth"
	"github.com/karstlog/karst/internal/util/textfile"
)

// TLSConfig builds the client's TLS settings from the ssl.* properties.
func (p *Properties) TLSConfig() (*tls.Config, error) {
	plain, err := p.resolveTLS()
	if err != nil {
		return nil, err
	}
	c, err := plain.TLS()
	return c, asUsage(err)
}

// resolveTLS reads the key store and trust store that the ssl.* properties specify.
func (p *Properties) resolveTLS() (clientauth.Settings, error) {
	for _, kind := range []string{"ssl.truststore.type", "ssl.keystore.type"} {
		if t := p.Values[kind]; !slices.Contains([]string{"", "PEM", "JKS", "PKCS12"}, strings.ToUpper(t)) {
			return nil, exit.Usagef("%s=%s: expected PEM, JKS or PKCS12", kind, t)
		}
	}
	s := clientauth.Settings{
		clientauth.SettingTLSServerName:    p.Values[clientauth.SettingTLSServerName],
		clientauth.SettingCertVerification: p.Values[clientauth.SettingCertVerification],
	}
	if algorithm, set := p.Values[clientauth.SettingHostnameCheck]; set {
		s[clientauth.SettingHostnameCheck] = cmp.Or(algorithm, clientauth.HostnameCheckNone) // in Java and librdkafka, empty disables the check
	}
	return s, cmp.Or(p.addTrustStore(s), p.addCertificate(s))
}

func (p *Properties) addTrustStore(s clientauth.Settings) error {
	data, from, err := p.readStore("ssl.truststore.certificates", "ssl.ca.location", "ssl.truststore.location")
	if err != nil || from == "" {
		return err
	}
	password, err := p.secret("ssl.truststore.password")
	if err != nil {
		return err
	}
	authorities, warning, err := certs.ReadTrustStore(data, password)
	if err != nil {
		return storeError(from, err, "set the password of a Java truststore in ssl.truststore.password")
	}
	if warning != "" {
		p.warnf("%s: %s", from, warning)
	}
	s.AddTrustedCAs(authorities)
	return nil
}

func (p *Properties) addCertificate(s clientauth.Settings) error {
	data, from, err := p.readStore("ssl.keystore.certificate.chain", "ssl.certificate.location", "ssl.keystore.location")
	if err != nil || from == "" {
		return err
	}
	key, keyFrom, keyErr := p.readStore("ssl.keystore.key", "ssl.key.location", "ssl.keystore.location")
	password, passwordErr := p.secret("ssl.keystore.password")
	keyPassword, keyPasswordErr := p.secret("ssl.key.password")
	if err := cmp.Or(keyErr, passwordErr, keyPasswordErr); err != nil {
		return err
	}
	if keyFrom != from && keyFrom != "" {
		data = slices.Concat(data, []byte("\n"), key)
	}
	pair, err := certs.ReadKeyPair(data, password, keyPassword)
	if err != nil {
		return storeError(from, err, "set the passwords in ssl.keystore.password and ssl.key.password")
	}
	return asUsage(s.SetClientCertificate(pair))
}

func storeError(property string, err error, passwordHint string) error {
	if certs.IsWrongPassword(err) {
		return exit.Usagef("%s: %s (%s)", property, err, passwordHint)
	}
	return exit.Usagef("%s: %s", property, err)
}

// readStore reads a key store or trust store from the first of the given properties that is set,
// and returns that property's name, or "". The property inline holds PEM text; the others name
// files.
func (p *Properties) readStore(inline string, files ...string) (data []byte, from string, err error) {
	if v, err := p.literal(inline); v != "" || err != nil {
		return []byte(strings.ReplaceAll(v, `\n`, "\n")), inline, err
	}
	for _, name := range files {
		switch path := p.Values[name]; {
		case path == "", name == "ssl.ca.location" && path == "probe": // librdkafka's name for the system's CAs
			continue
		case name == "ssl.ca.location":
			data, err = p.readCALocation(path)
		default:
			data, err = p.readStoreFile(name, path)
		}
		return data, name, err
	}
	return nil, "", nil
}

func (p *Properties) readStoreFile(name, path string) ([]byte, error) {
	data, err := p.readFile(name, path)
	if text, err := textfile.DecodeText(data); err == nil && bytes.Contains(text, []byte("-----BEGIN ")) {
		data = text
	}
	return data, err
}

// readCALocation reads a file or, as librdkafka does, the certificates of a directory that was
// prepared with `openssl rehash`, such as /etc/ssl/certs. Other files in it are not trusted.
func (p *Properties) readCALocation(path string) (all []byte, _ error) {
	const name = "ssl.ca.location"
	if info, err := os.Stat(path); err != nil || !info.IsDir() {
		return p.readStoreFile(name, path)
	}
	files, _ := fs.Glob(os.DirFS(path), strings.Repeat("[0-9a-f]", 8)+".[0-9]") // the pattern is valid
	if len(files) == 0 {
		return nil, exit.Usagef("%s: the directory %s has no hashed certificates; run `openssl rehash` on it", name, path)
	}
	for _, file := range files {
		data, err := p.readStoreFile(name, filepath.Join(path, file))
		if err != nil {
			return nil, err
		}
		all = append(all, data...)
	}
	return all, nil
}

// SecurityAdvice returns advice on the client setting that most likely caused a connection error.
// It returns "" for other errors.
func (l *Client) SecurityAdvice(err error) string {
	op, _ := errors.AsType[*net.OpError](err)
	switch {
	case errors.Is(err, clientauth.RateLimitError{}):
		return "run the command again; if the error persists, look for clients that reconnect too often, or use a " +
			"larger MSK broker size"
	case errors.Is(err, clientauth.ErrNoRegion):
		return "set the cluster's AWS region, for example AWS_REGION=eu-west-1"
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return "specify the certificate authority (CA) that signed the broker's certificate: -X ssl.ca.location=FILE"
	case errors.As(err, new(x509.HostnameError)):
		return "the broker's certificate must include both the bootstrap host (-b) and the broker's advertised host"
	case errors.As(err, new(x509.CertificateInvalidError)):
		return "check that the broker's certificate is valid and that this machine's clock is correct"
	case op != nil && op.Op == "remote error": // a TLS alert
		return "the broker rejected the TLS handshake; if it requires a client certificate, specify one that it " +
			"trusts with -X ssl.keystore.location=FILE"
	case isClosed(err):
		used := l.Props.protocol()
		if strings.EqualFold(used, l.Props.profile.Properties["security.protocol"]) {
			used += " from the profile"
		}
		advice := "check the listener's security protocol: the broker closed the connection when kctl connected with " +
			"security.protocol=" + used + ". Set the protocol and any client certificate with -X or --command-config"
		if errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE) || strings.Contains(err.Error(), "reset") {
			advice += ". A broker also closes connections when it reaches a connection limit; the broker log then " +
				"shows which limit"
		}
		return advice
	}
	return ""
}
