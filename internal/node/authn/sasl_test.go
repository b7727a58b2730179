package authn_test

import (
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/karstlog/karst/internal/node/authn"
	"github.com/karstlog/karst/internal/security/certs"
	"github.com/karstlog/karst/internal/security/certs/certstest"
)

const oauthPackage = "org.apache.kafka.common.security.oauthbearer."

var errAuthFailed = kerr.SaslAuthenticationFailed

func TestNoRequestIsServedBeforeAuthentication(t *testing.T) {
	b := start(t, users, "sasl.server.max.receive.size=1000")
	list := certstest.Must((&kmsg.ApiVersionsRequest{}).RequestWith(t.Context(), b.dial("SASL_PLAINTEXT")))
	if len(list.ApiKeys) < 50 {
		t.Fatalf("%d APIs", len(list.ApiKeys))
	}
	for _, api := range list.ApiKeys {
		req := kmsg.RequestForKey(api.ApiKey)
		if req == nil || req.Key() == 17 || req.Key() == 18 {
			continue
		}
		for version := api.MinVersion; version <= api.MaxVersion; version++ {
			p := b.dial("SASL_PLAINTEXT")
			if version%2 == 1 && req.Key() != 36 {
				b.expect("handshake", p.handshake(1, "PLAIN"), nil)
			}
			req.SetVersion(version)
			_, err := p.Request(t.Context(), req)
			b.expect(fmt.Sprintf("API %d v%d", req.Key(), version), err, errClosed)
			p.Close()
		}
	}
	b.expect("large message", b.dial("SASL_SSL").saslAuth(password("alice", strings.Repeat("x", 1000))), errClosed)
}

func TestSASLPlainAuthentication(t *testing.T) {
	b := start(t, users, "connection.failed.authentication.delay.ms=150")
	p := b.dial("SASL_SSL")
	b.expect("escapes", p.saslAuth(password("bob", `b;ob "q" x`)), nil)
	b.expect("second handshake", p.handshake(1, "PLAIN"), kerr.IllegalSaslState)
	_, err := p.authenticate([]byte("\x00alice\x00canary"))
	b.expect("second login", err, kerr.IllegalSaslState)
	b.expect("after both", p.metadata(), nil)

	p, began := b.dial("SASL_SSL"), time.Now()
	b.expect("the module's own user", p.saslAuth(password("self", "canary")), errAuthFailed)
	if time.Since(began) < 150*time.Millisecond {
		t.Error("the failure was not delayed")
	}
	b.expect("second attempt", p.saslAuth(alice), errClosed)
	b.logged(`"event":"login","allowed":false,"principal":"User:self","host":"127.0.0.1","listener":"SASL_SSL","mechanism":"PLAIN"`)

	p = b.dial("SASL_SSL")
	b.expect("Kerberos", p.handshake(1, "GSSAPI"), kerr.UnsupportedSaslMechanism)
	b.expect("after it", p.metadata(), errClosed)

	for _, listener := range []string{"SASL_SSL", "SASL_PLAINTEXT"} {
		p = b.dial(listener)
		b.expect("handshake v0", p.saslAuthWith(0, p.exchange, alice), nil)
		b.expect("after it", p.metadata(), nil)
		p = b.dial(listener)
		b.expect("handshake v0, wrong password", p.saslAuthWith(0, p.exchange, password("alice", "x")), errClosed)
	}
}

func TestSCRAMUsersAndDelegationTokens(t *testing.T) {
	b := start(t, "delegation.token.secret.key=canary")
	adm := kadm.NewClient(b.client("PLAINTEXT"))
	user := kadm.UpsertSCRAM{User: "alice", Password: "canary", Mechanism: kadm.ScramSha512, Iterations: 4096}
	b.expect("create", certstest.Must(adm.AlterUserSCRAMs(t.Context(), nil, []kadm.UpsertSCRAM{user})).Error(), nil)
	auth, p := scram.Auth{User: "alice", Pass: "canary"}, b.dial("SASL_SSL")
	b.expect("PLAIN", b.dial("SASL_SSL").saslAuth(alice), nil)
	b.expect("other hash", b.dial("SASL_SSL").saslAuth(auth.AsSha256Mechanism()), errAuthFailed)
	b.expect("SCRAM after handshake v0", p.saslAuthWith(0, p.exchange, auth.AsSha512Mechanism()), nil)

	create := &kmsg.CreateDelegationTokenRequest{Version: 1, MaxLifetimeMillis: 3_600_000}
	token := certstest.Must(create.RequestWith(t.Context(), p))
	auth, p = scram.Auth{User: token.TokenID, Pass: base64.StdEncoding.EncodeToString(token.HMAC), IsToken: true}, b.dial("SASL_SSL")
	if err := p.saslAuth(auth.AsSha256Mechanism()); err != nil || p.lifetime <= 0 || p.lifetime > 3_600_000 {
		t.Fatalf("%v, lifetime %d", err, p.lifetime)
	}
	b.logged(`"allowed":true,"principal":"User:alice".*"detail":"delegation token"`)
	second := certstest.Must(create.RequestWith(t.Context(), p))
	b.expect("a token asks for a token", kerr.ErrorForCode(second.ErrorCode), kerr.DelegationTokenRequestNotAllowed)

	deleted := certstest.Must(adm.AlterUserSCRAMs(t.Context(), []kadm.DeleteSCRAM{{User: "alice", Mechanism: user.Mechanism}}, nil))
	b.expect("delete", deleted.Error(), nil)
	b.expect("deleted user", b.dial("SASL_SSL").saslAuth(alice), errAuthFailed)
}

func TestListenerSettingsAreDescribedWithoutSecrets(t *testing.T) {
	b := start(t, "listener.name.sasl_ssl.plain."+users, "listener.name.ssl.ssl.client.auth=none")
	b.alter("ssl", "ssl.client.auth=requested", "ssl.key.password=canary")
	described := certstest.Must(kadm.NewClient(b.client("PLAINTEXT")).DescribeBrokerConfigs(t.Context(), b.ID()))
	var got []string
	for _, c := range described[0].Configs {
		if name, ok := strings.CutPrefix(c.Key, "listener.name."); ok {
			got = append(got, name+"="+c.MaybeValue())
		}
	}
	if fmt.Sprint(got) != "[sasl_ssl.plain.sasl.jaas.config= ssl.ssl.client.auth=requested ssl.ssl.key.password=]" {
		t.Error(got)
	}
	if strings.Contains(string(certstest.Must(json.Marshal(described))), "canary") {
		t.Error("a secret is shown")
	}
}

func TestJAASFile(t *testing.T) {
	b := start(t, "karst.sasl.jaas.file="+certstest.WriteTempFile(t, "\ufeff// users\r\nKafkaServer {\r\n"+plainModule+`user_alice="canary";
		org.apache.kafka.common.security.scram.ScramLoginModule required user_carol="canary"; };
		sasl_ssl.KafkaServer { `+plainModule+`user_carol="canary"; }; Client { org.apache.zookeeper.Module required; };`))
	b.expect("general section", b.dial("SASL_PLAINTEXT").saslAuth(alice), nil)
	b.expect("other module", b.dial("SASL_PLAINTEXT").saslAuth(password("carol", "canary")), errAuthFailed)
	b.expect("own section", b.dial("SASL_SSL").saslAuth(password("carol", "canary")), nil)
	b.expect("hidden section", b.dial("SASL_SSL").saslAuth(alice), errAuthFailed)
}

func TestMissingJAASFileIsAnErrorOnlyIfNeeded(t *testing.T) {
	const first = "karst.admin.user=admin karst.admin.password=secret "
	for sets, needed := range map[string]bool{
		"":                                      true,
		"sasl.enabled.mechanisms=SCRAM-SHA-512": false,
		"own":                                   false,
		first:                                   false,
		first + "sasl.enabled.mechanisms=OAUTHBEARER karst.sasl.oauthbearer.unsecured=true": true,
	} {
		all := append(strings.Fields(sets), "karst.sasl.jaas.file="+t.TempDir()+"/missing")
		if sets == "own" {
			all[0] = users
		}
		var log strings.Builder
		b, logger := certstest.Must(load(all...)).Broker, slog.New(slog.NewTextHandler(&log, nil))
		ls, err := authn.Open(b, b, authn.Options{Logger: logger, Certs: certs.NewWatcher(logger, nil)})
		if err == nil {
			err = ls.Close()
		}
		warned := strings.Contains(log.String(), "the JAAS file does not exist")
		if errors.Is(err, os.ErrNotExist) != needed || !needed && (err != nil || !warned) {
			t.Errorf("%s: %v; the log: %s", sets, err, &log)
		}
	}
}

// Re-authentication keeps principal and mechanism; an expired session serves nothing.
func TestReauthentication(t *testing.T) {
	b := start(t, users, "connections.max.reauth.ms=3600000", "listener.name.sasl_plaintext.plain.connections.max.reauth.ms=1",
		"sasl.enabled.mechanisms=PLAIN,OAUTHBEARER", "karst.sasl.oauthbearer.unsecured=true")
	authenticated := func(listener string, m sasl.Mechanism) *peer {
		p := b.dial(listener)
		b.expect("login", p.saslAuth(m), nil)
		return p
	}
	p := authenticated("SASL_SSL", alice)
	b.expect("same user", p.saslAuth(alice), nil)
	if err := p.metadata(); err != nil || p.lifetime != 3600000 {
		t.Errorf("%v, lifetime %d", err, p.lifetime)
	}
	b.expect("other user", authenticated("SASL_SSL", alice).saslAuth(password("bob", `b;ob "q" x`)), errAuthFailed)
	b.expect("other mechanism", authenticated("SASL_SSL", alice).saslAuth(unsigned(nil)), errAuthFailed)

	late, expired := authenticated("SASL_PLAINTEXT", alice), authenticated("SASL_PLAINTEXT", alice)
	time.Sleep(2 * time.Millisecond)
	b.expect("request after the lifetime", expired.metadata(), errClosed)
	b.expect("login after the lifetime", late.saslAuth(alice), nil)
	if p = authenticated("SASL_SSL", unsigned(nil)); p.lifetime <= 0 || p.lifetime > 600_000 {
		t.Errorf("lifetime %d with a token for 10 minutes", p.lifetime)
	}
}

type claims map[string]any

func (c claims) json() []byte {
	all := claims{"sub": "alice", "name": "Ann", "iss": "idp", "aud": "karst", "exp": time.Now().Unix() + 600}
	maps.Copy(all, c)
	return certstest.Must(json.Marshal(all))
}

func unsigned(c claims) sasl.Mechanism {
	encode := base64.RawURLEncoding.EncodeToString
	return oauth.Auth{Token: encode([]byte(`{"alg":"none"}`)) + "." + encode(c.json()) + "."}.AsMechanism()
}

func signed(algorithm jose.SignatureAlgorithm, key any, id string, c claims) sasl.Mechanism {
	signer := certstest.Must(jose.NewSigner(jose.SigningKey{Algorithm: algorithm, Key: jose.JSONWebKey{Key: key, KeyID: id}}, nil))
	return oauth.Auth{Token: certstest.Must(certstest.Must(signer.Sign(c.json())).CompactSerialize())}.AsMechanism()
}

func keySet(p *certstest.KeyPair, id string) string {
	return fmt.Sprintf(`{"keys":[{"kty":"future"},%s]}`, certstest.Must(jose.JSONWebKey{Key: p.Key.Public(), KeyID: id}.MarshalJSON()))
}

// A token needs an asymmetric signature, the issuer and the audience.
func TestSignedOAuthTokenValidation(t *testing.T) {
	file := certstest.WriteTempFile(t, keySet(ca, "k1"))
	b := start(t, "sasl.enabled.mechanisms=OAUTHBEARER", "sasl.oauthbearer.jwks.endpoint.url=file://"+file,
		"sasl.oauthbearer.expected.issuer=idp", "sasl.oauthbearer.expected.audience=kafka,karst", "sasl.oauthbearer.sub.claim.name=name",
		"sasl.oauthbearer.clock.skew.seconds=300", "karst.sasl.oauthbearer.unsecured=true")
	tryAuth := func(m sasl.Mechanism) error { return b.dial("SASL_PLAINTEXT").saslAuth(m) }
	now := time.Now().Unix()
	for _, c := range []claims{nil, {"aud": []string{"x", "kafka"}}, {"nbf": now + 290}, {"exp": 1e30}} {
		b.expect(fmt.Sprint(c), tryAuth(signed(jose.ES256, ca.Key, "k1", c)), nil)
	}
	b.logged(`"allowed":true,"principal":"User:Ann"`)
	for _, c := range []claims{
		{"aud": "canary"},
		{"aud": nil},
		{"iss": "idp/"},
		{"iss": nil},
		{"exp": now - 1},
		{"exp": nil},
		{"exp": "9999999999"},
		{"nbf": now + 3600},
		{"nbf": "soon"},
		{"name": ""},
		{"name": 7},
	} {
		b.expect(fmt.Sprint(c), tryAuth(signed(jose.ES256, ca.Key, "k1", c)), errAuthFailed)
	}
	b.expect("no key id", tryAuth(signed(jose.ES256, ca.Key, "", nil)), nil)
	b.expect("other key", tryAuth(signed(jose.ES256, server.Key, "k1", nil)), errAuthFailed)
	b.expect("HS256", tryAuth(signed(jose.HS256, ca.Cert.RawSubjectPublicKeyInfo, "k1", nil)), errAuthFailed)
	b.expect("unsigned", tryAuth(unsigned(nil)), errAuthFailed)

	certstest.ReplaceViaSymlink(t, file, keySet(server, "k2"))
	b.until("the new key", func() bool { return tryAuth(signed(jose.ES256, server.Key, "k2", nil)) == nil })
	b.expect("removed key", tryAuth(signed(jose.ES256, ca.Key, "k1", nil)), errAuthFailed)
}

func TestKeySetOverHTTPS(t *testing.T) {
	var fetches atomic.Int32
	issuer := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/keys" {
			t.Error("a redirect was followed")
		} else if fetches.Add(1) == 25 { // with the default backoff, the wait below times out first
			fmt.Fprint(w, keySet(ca, "k1"))
		} else {
			http.Redirect(w, r, "/elsewhere", http.StatusFound)
		}
	}))
	t.Cleanup(issuer.Close)
	trust := certstest.WriteTempFile(t, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: issuer.Certificate().Raw})))
	b := start(t, "listeners=SASL_SSL://127.0.0.1:0", "sasl.enabled.mechanisms=OAUTHBEARER",
		"sasl.oauthbearer.jwks.endpoint.url="+issuer.URL+"/keys", "karst.sasl.oauthbearer.allowed.urls="+issuer.URL+"/keys",
		"sasl.oauthbearer.allow.unverified.issuer=true", "sasl.oauthbearer.allow.unverified.audience=true",
		"sasl.oauthbearer.jwks.endpoint.refresh.ms=10", "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms=10",
		"sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms=10",
		"sasl.jaas.config="+oauthPackage+`OAuthBearerLoginModule required ssl.truststore.location="`+trust+`";`)
	b.logged("cannot load the OAUTHBEARER key set.*keys_in_use=1")
	b.expect("while the issuer fails", b.dial("SASL_SSL").saslAuth(signed(jose.ES256, ca.Key, "k1", claims{"iss": nil, "aud": nil})), nil)
}

func TestHandlerClassEnablesUnsignedTokens(t *testing.T) {
	b := start(t, "sasl.enabled.mechanisms=OAUTHBEARER",
		"sasl.server.callback.handler.class="+oauthPackage+"internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler",
		"sasl.jaas.config="+oauthPackage+`OAuthBearerLoginModule required unsecuredValidatorRequiredScope="READ";`)
	scope := claims{"scope": []string{"WRITE", "READ"}}
	b.expect("with the scope", b.dial("SASL_SSL").saslAuth(unsigned(scope)), nil)
	b.expect("without it", b.dial("SASL_SSL").saslAuth(unsigned(nil)), errAuthFailed)
	b.expect("signed", b.dial("SASL_SSL").saslAuth(signed(jose.ES256, ca.Key, "", scope)), errAuthFailed)

	p := b.dial("SASL_SSL")
	b.expect("handshake", p.handshake(1, "OAUTHBEARER"), nil)
	if reply, err := p.authenticate([]byte("n,,\x01auth=Bearer x\x01\x01")); err != nil || string(reply) != `{"status":"invalid_token"}` {
		t.Errorf("%q, %v", reply, err)
	}
	b.expect("request after the challenge", p.metadata(), errClosed)
}

func TestUnsupportedSettingsAreRejected(t *testing.T) {
	const bearer = "sasl.enabled.mechanisms=OAUTHBEARER|sasl.oauthbearer.jwks.endpoint.url="
	for _, c := range [][2]string{
		{"sasl.enabled.mechanisms=GSSAPI,PLAIN", "use SCRAM-SHA-512 for passwords or OAUTHBEARER"},
		{"sasl.kerberos.service.name=kafka", "GSSAPI (Kerberos) is not supported"},
		{"sasl.enabled.mechanisms=", "specify at least one"},
		{"sasl.enabled.mechanisms=AWS_MSK_IAM", "AWS_MSK_IAM is not supported"},
		{"sasl.jaas.config=" + plainModule + "user_a=1canary;", "option 1 of the login module is not of the form"},
		{"sasl.jaas.config=" + plainModule + `user_a="canary"`, "does not end with a semicolon"},
		{`sasl.jaas.config=com.acme.Ldap required a="canary";`, "com.acme.Ldap is not supported"},
		{"listener.name.sasl_ssl.plain.sasl.server.callback.handler.class=com.acme.H", "com.acme.H is not supported"},
		{"listener.name.ssl.principal.builder.class=com.acme.B", "com.acme.B is not supported"},
		{"ssl.engine.factory.class=com.acme.F", "com.acme.F is not supported"},
		{"sasl.oauthbearer.jwt.validator.class=com.acme.V", "com.acme.V is not supported"},
		{bearer, "karst.sasl.oauthbearer.unsecured=true"},
		{bearer + "http://idp.invalid/k", "expected https://"},
		{bearer + "https://idp.invalid/k", "set karst.sasl.oauthbearer.allowed.urls=https://idp.invalid/k"},
		{bearer + "file:/k", "expected.issuer"},
		{bearer + "file:/k", "expected.audience"},
		{"karst.sasl.oauthbearer.groups.claim.name=", "Deny ACLs for groups would not apply"},
		{"listener.name.sasl_ssl.karst.sasl.oauthbearer.groups.claim.name=groups", "cannot be set per listener"},
		{"listener.name.http.oauthbearer.karst.sasl.oauthbearer.groups.claim.name=groups", "cannot be set per listener"},
		{"ssl.keystore.certificate.chain=", "TLS requires a key"},
		{"ssl.keystore.location=/k", "remove one"},
		{"ssl.keystore.type=PKCS11", "PKCS11 is not supported"},
		{"ssl.enabled.protocols=TLSv1", "specify TLSv1.2"},
		{"ssl.cipher.suites=TLS_RSA_WITH_RC4_128_SHA", "none of the listed suites"},
		{"ssl.cipher.suites=TLS_AES_256_GCM_SHA384", "add this suite"},
		{"ssl.principal.mapping.rules=default", "invalid rule"},
	} {
		_, err := load(strings.Split(c[0], "|")...)
		if text := fmt.Sprint(err); !strings.Contains(text, c[1]) || strings.Contains(text, "canary") {
			t.Errorf("%s: %v", c[0], err)
		}
	}
}

func TestInvalidDynamicSettingsFailStartup(t *testing.T) {
	const listener = "listeners=SASL_PLAINTEXT://127.0.0.1:0"
	static, changed := certstest.Must(load(listener, users)).Broker, certstest.Must(load(listener)).Broker
	changed.Security["SASL_PLAINTEXT"].SASL.Mechanisms[0].JAAS = "broken"
	if _, err := authn.Open(static, changed, authn.Options{}); !strings.Contains(fmt.Sprint(err), "listener's dynamic settings") {
		t.Error(err)
	}
}
