package admin

import (
	"bytes"
	"cmp"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"regexp"
	"strings"

	keystore "github.com/pavlo-v-chernykh/keystore-go/v4"
	"software.sslmate.com/src/go-pkcs12"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
)

var (
	jaasToken  = regexp.MustCompile(`(?s)/\*.*?\*/|//[^\n]*|"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'|[^\s=;"']+|\S`)
	jaasEscape = strings.NewReplacer(`\\`, `\`, `\n`, "\n", `\r`, "\r", `\t`, "\t", `\`, "")
)

// jaasOptions reads `Module required name=value ...;`. As in Kafka, a value is in double quotes, single quotes or none.
// Errors never quote the text, which holds a password.
func jaasOptions(text string) (map[string]string, error) {
	var tokens []string
	for _, t := range jaasToken.FindAllString(text, -1) {
		if t == `"` || t == "'" {
			return nil, exit.Usagef("sasl.jaas.config: a quote is not closed")
		}
		if t != ";" && !strings.HasPrefix(t, "/*") && !strings.HasPrefix(t, "//") {
			tokens = append(tokens, t)
		}
	}
	for len(tokens) > 0 && (len(tokens) == 1 || tokens[1] != "=") { // the module and its flag
		tokens = tokens[1:]
	}
	options := map[string]string{}
	for ; len(tokens) > 0; tokens = tokens[3:] {
		if len(tokens) < 3 || tokens[1] != "=" || tokens[2] == "=" {
			return nil, exit.Usagef("sasl.jaas.config: want one login module with NAME=VALUE options; quote a value that contains spaces, = or ;")
		}
		value := tokens[2]
		if value[0] == '"' || value[0] == '\'' {
			value = jaasEscape.Replace(value[1 : len(value)-1])
		}
		options[tokens[0]] = value
	}
	return options, nil
}

// javaStore converts a JKS or PKCS #12 file to PEM. store is ssl.truststore or ssl.keystore. As in Java, the content
// decides the format and not the configured type.
func (p *Properties) javaStore(store string, file []byte) ([]byte, error) {
	password, err := p.Secret(store + ".password")
	if err != nil {
		return nil, err
	}
	keyPassword, err := p.Secret("ssl.key.password")
	if err != nil {
		return nil, err
	}
	var out pemFile
	switch trust := store == "ssl.truststore"; {
	case bytes.HasPrefix(file, []byte("\xfe\xed\xfe\xed")):
		err = out.addJKS(file, trust, password, cmp.Or(keyPassword, password))
	case bytes.HasPrefix(file, []byte("\x30")): // an ASN.1 sequence
		err = out.addPKCS12(file, trust, password)
	default:
		return nil, errors.New("not a PEM, JKS or PKCS12 file")
	}
	if err != nil {
		return nil, fmt.Errorf("cannot be opened with %s.password: %w", store, err)
	}
	if len(out) == 0 {
		return nil, errors.New("holds no entry of the kind needed")
	}
	return out, nil
}

type pemFile []byte

func (f *pemFile) add(kind string, der []byte) {
	*f = append(*f, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})...)
}

// addJKS adds all trusted certificates, or else the first key with its chain.
func (f *pemFile) addJKS(file []byte, trust bool, password, keyPassword string) error {
	store := keystore.New(keystore.WithOrderedAliases(), keystore.WithCaseExactAliases())
	if err := store.Load(bytes.NewReader(file), []byte(password)); err != nil {
		return err
	}
	for _, alias := range store.Aliases() {
		if entry, err := store.GetTrustedCertificateEntry(alias); trust && err == nil {
			f.add("CERTIFICATE", entry.Certificate.Content)
		}
		if trust || !store.IsPrivateKeyEntry(alias) {
			continue
		}
		entry, err := store.GetPrivateKeyEntry(alias, []byte(keyPassword))
		if err != nil {
			return fmt.Errorf("its key needs ssl.key.password: %w", err)
		}
		f.add("PRIVATE KEY", entry.PrivateKey)
		for _, c := range entry.CertificateChain {
			f.add("CERTIFICATE", c.Content)
		}
		break
	}
	return nil
}

func (f *pemFile) addPKCS12(file []byte, trust bool, password string) error {
	if trust {
		certificates, err := pkcs12.DecodeTrustStore(file, password)
		for _, c := range certificates {
			f.add("CERTIFICATE", c.Raw)
		}
		return err
	}
	key, leaf, chain, err := pkcs12.DecodeChain(file, password)
	if err != nil {
		return err
	}
	for _, c := range append([]*x509.Certificate{leaf}, chain...) {
		f.add("CERTIFICATE", c.Raw)
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	f.add("PRIVATE KEY", der)
	return err
}
