package interop

import (
	"bytes"
	"context"
	"crypto"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/test/internal/proc"
)

// The outcomes of an attempt, as the client library classifies them.
const (
	written          = "written"
	notAuthenticated = "not authenticated"
	notAuthorized    = "not authorized"
)

// These are the authentication methods that are not the name of a SASL mechanism.
const (
	byCertificate     = "certificate"
	byDelegationToken = "delegation-token" // over SCRAM-SHA-256
)

// authAttempt is an authentication over TLS followed by one write. For a client certificate, the
// secret is the path of a PEM file with its key.
type authAttempt struct {
	addr, ca, method, user, secret, topic string
	want                                  string
}

// TestEveryClientAuthenticatesWithEveryMechanism tries every authentication method with a correct
// and a wrong secret. Only alice may write, so a stored record confirms the principal.
func TestEveryClientAuthenticatesWithEveryMechanism(t *testing.T) {
	all, admin := securedBroker(t)
	python := []string{tool(t, "PYTHON"), filepath.Join("clients", "authentication.py")}
	for _, c := range []struct {
		name        string
		try         func(*testing.T, []authAttempt) []string
		unsupported string // methods that the client does not support
	}{
		{"java", inProcess(append([]string{"java"}, javaArgs(tool(t, "KAFKA_JARS"), "clients/Authentication.java")...)...), ""},
		{"kcat", oneByOne(kcatAuthenticate), byDelegationToken + " OAUTHBEARER"},
		{"confluent-kafka-python", inProcess(append(python, "confluent")...), byDelegationToken},
		{"kafka-python", inProcess(append(python, "kafka-python")...), byDelegationToken},
		{"kafkajs", inProcess("node", filepath.Join(tool(t, "NODE_CLIENTS"), "kafkajs_authentication.js")), byDelegationToken},
		{"franz-go", oneByOne(franzAuthenticate), ""},
		{"sarama", oneByOne(saramaAuthenticate), byDelegationToken},
		{"kafka-go", oneByOne(kafkaGoAuthenticate), byDelegationToken + " OAUTHBEARER"},
	} {
		t.Run(c.name, func(t *testing.T) {
			end := func() int64 { return orPanic(admin.ListEndOffsets(t.Context(), "allowed"))["allowed"][0].Offset }
			attempts := slices.DeleteFunc(slices.Clone(all), func(a authAttempt) bool { return strings.Contains(c.unsupported, a.method) })
			wantEnd := end()
			outcomes := c.try(t, attempts)
			if len(outcomes) != len(attempts) {
				t.Fatalf("%d attempts, outcomes: %q", len(attempts), outcomes)
			}
			for i, a := range attempts {
				if c.name == "kafkajs" && a.method == "OAUTHBEARER" && a.want == notAuthenticated {
					a.want = "disconnected" // it ignores the error challenge of RFC 7628, from Apache Kafka too, and sends a request
				}
				if outcomes[i] != a.want {
					t.Errorf("%s: %s, want %s", a.method, outcomes[i], a.want)
				}
				if a.want == written {
					wantEnd++
				}
			}
			if got := end(); got != wantEnd {
				t.Errorf("the topic ends at %d, want %d", got, wantEnd)
			}
		})
	}
}

// inProcess runs a program that reads one attempt per line and prints one outcome per line.
func inProcess(command ...string) func(*testing.T, []authAttempt) []string {
	return func(t *testing.T, attempts []authAttempt) []string {
		var in bytes.Buffer
		for _, a := range attempts {
			fmt.Fprintln(&in, strings.Join([]string{a.addr, a.ca, a.method, a.user, a.secret, a.topic}, "\t"))
		}
		return lines(run(t, &in, command[0], command[1:]...))
	}
}

func oneByOne(try func(context.Context, authAttempt) string) func(*testing.T, []authAttempt) []string {
	return func(t *testing.T, attempts []authAttempt) (outcomes []string) {
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		for _, a := range attempts {
			outcomes = append(outcomes, try(ctx, a))
		}
		return outcomes
	}
}

func kcatAuthenticate(ctx context.Context, a authAttempt) string {
	settings := []string{"security.protocol=SASL_SSL", "sasl.mechanism=" + a.method, "sasl.username=" + a.user, "sasl.password=" + a.secret}
	if a.method == byCertificate {
		settings = []string{"security.protocol=SSL", "ssl.certificate.location=" + a.secret, "ssl.key.location=" + a.secret}
	}
	cmd := exec.CommandContext(ctx, os.Getenv("KCAT"), "-P", "-b", a.addr, "-t", a.topic, "-X", "ssl.ca.location="+a.ca)
	for _, s := range settings {
		cmd.Args = append(cmd.Args, "-X", s)
	}
	cmd.Stdin = strings.NewReader("v\n")
	out, err := cmd.CombinedOutput()
	switch text := string(out); {
	case err == nil:
		return written
	case strings.Contains(text, "SASL authentication error"), strings.Contains(text, "alert certificate expired"):
		return notAuthenticated
	case strings.Contains(text, "Topic authorization failed"):
		return notAuthorized
	}
	return fmt.Sprintf("%v: %s", err, out)
}

// securedBroker starts a broker on which alice may write one topic, and returns the attempts and a super user's client.
func securedBroker(t *testing.T) ([]authAttempt, *kadm.Client) {
	addrs := proc.FreeAddrs(t)
	plain, sasl, ssl, ssl12 := addrs[0], addrs[1], addrs[2], addrs[3]
	host, _, _ := net.SplitHostPort(plain)
	is := newIssuer(t, net.ParseIP(host))
	keySet := "file://" + is.keySet()
	args := []string{"--listen", fmt.Sprintf("PLAINTEXT://%s,SASL_SSL://%s,SSL://%s,TLS12://%s", plain, sasl, ssl, ssl12)}
	for _, s := range []string{
		"karst.http.addr=" + proc.FreeAddrs(t)[0],
		"listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL,SSL:SSL,TLS12:SSL",
		"ssl.keystore.type=PEM", "ssl.keystore.location=" + is.certificate("broker", time.Hour),
		"ssl.truststore.type=PEM", "ssl.truststore.location=" + is.caFile,
		"ssl.client.auth=required", "ssl.principal.mapping.rules=RULE:^CN=(.*)$/$1/", "listener.name.tls12.ssl.enabled.protocols=TLSv1.2",
		"sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER", "delegation.token.secret.key=" + rand.Text(),
		"sasl.oauthbearer.jwks.endpoint.url=" + keySet, "karst.sasl.oauthbearer.allowed.urls=" + keySet,
		"sasl.oauthbearer.expected.issuer=issuer", "sasl.oauthbearer.expected.audience=karst",
		"authorizer.class.name=karst", "super.users=User:ANONYMOUS",
	} {
		args = append(args, "--set", s)
	}
	serveOn(t, plain, args...)

	const password = "alice-secret"
	admin := orPanic(kadm.NewOptClient(kgo.SeedBrokers(plain)))
	t.Cleanup(admin.Close)
	orPanic(admin.CreateTopics(t.Context(), 1, 1, nil, "allowed", "forbidden"))
	orPanic(admin.CreateACLs(t.Context(),
		kadm.NewACLs().Allow("User:alice").Topics("a").ResourcePatternType(kadm.ACLPatternPrefixed).Operations(kadm.OpWrite)))
	for _, m := range []kadm.ScramMechanism{kadm.ScramSha256, kadm.ScramSha512} {
		orPanic(admin.AlterUserSCRAMs(t.Context(), nil,
			[]kadm.UpsertSCRAM{{User: "alice", Mechanism: m, Iterations: 4096, Password: password}}))
	}
	attempts := []authAttempt{
		{sasl, is.caFile, "PLAIN", "alice", password, "forbidden", notAuthorized},
		{ssl, is.caFile, byCertificate, "-", is.certificate("alice", time.Hour), "allowed", written},
		// Under TLS 1.3 the alert follows the handshake, and a client may see the closed connection first.
		{ssl12, is.caFile, byCertificate, "-", is.certificate("alice", -time.Hour), "allowed", notAuthenticated},
	}
	alice := franzClient(attempts[0])
	defer alice.Close()
	token := orPanic(kadm.NewClient(alice).CreateDelegationToken(t.Context(), kadm.CreateDelegationToken{}))
	for _, m := range []struct{ method, user, right, wrong string }{
		{"PLAIN", "alice", password, "wrong"},
		{"SCRAM-SHA-256", "alice", password, "wrong"},
		{"SCRAM-SHA-512", "alice", password, "wrong"},
		{"OAUTHBEARER", "alice", signedJWT(is.key), signedJWT(newRSAKey())},
		{byDelegationToken, token.TokenID, base64.StdEncoding.EncodeToString(token.HMAC), "wrong"},
	} {
		attempts = append(attempts, authAttempt{sasl, is.caFile, m.method, m.user, m.right, "allowed", written},
			authAttempt{sasl, is.caFile, m.method, m.user, m.wrong, "allowed", notAuthenticated})
	}
	return attempts, admin
}

func orPanic[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// issuer signs certificates and JWTs.
type issuer struct {
	t      *testing.T
	host   net.IP
	key    *rsa.PrivateKey
	ca     *x509.Certificate
	caFile string
}

func newRSAKey() *rsa.PrivateKey { return orPanic(rsa.GenerateKey(rand.Reader, 2048)) }

func newIssuer(t *testing.T, host net.IP) *issuer {
	is := &issuer{t: t, host: host, key: newRSAKey()}
	ca := &x509.Certificate{
		Subject: pkix.Name{CommonName: "CA"}, NotBefore: time.Now().AddDate(0, 0, -1), NotAfter: time.Now().AddDate(0, 0, 1),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	is.ca = orPanic(x509.ParseCertificate(orPanic(x509.CreateCertificate(rand.Reader, ca, ca, is.key.Public(), is.key))))
	is.caFile = is.file(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: is.ca.Raw}))
	return is
}

func (is *issuer) file(parts ...[]byte) string {
	path := filepath.Join(is.t.TempDir(), "file")
	if err := os.WriteFile(path, slices.Concat(parts...), 0o600); err != nil {
		is.t.Fatal(err)
	}
	return path
}

// certificate returns the path of a PEM file with a new key and its certificate.
func (is *issuer) certificate(name string, validity time.Duration) string {
	key := newRSAKey()
	der := orPanic(x509.CreateCertificate(rand.Reader, &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, NotBefore: is.ca.NotBefore, NotAfter: time.Now().Add(validity),
		IPAddresses: []net.IP{is.host}, DNSNames: []string{is.host.String()}, // older librdkafka compares an address as a name
	}, is.ca, key.Public(), is.key))
	return is.file(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: orPanic(x509.MarshalPKCS8PrivateKey(key))}),
		pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
}

func (is *issuer) keySet() string {
	modulus := base64.RawURLEncoding.EncodeToString(is.key.N.Bytes())
	return is.file(fmt.Appendf(nil, `{"keys":[{"kty":"RSA","kid":"1","e":"AQAB","n":%q}]}`, modulus))
}

func signedJWT(key *rsa.PrivateKey) string {
	encode, now := base64.RawURLEncoding.EncodeToString, time.Now().Unix()
	text := encode([]byte(`{"alg":"RS256","kid":"1"}`)) + "." +
		encode(fmt.Appendf(nil, `{"sub":"alice","iss":"issuer","aud":"karst","iat":%d,"exp":%d}`, now, now+3600))
	sum := sha256.Sum256([]byte(text))
	return text + "." + encode(orPanic(rsa.SignPKCS1v15(nil, key, crypto.SHA256, sum[:])))
}
