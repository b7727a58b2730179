package sasl

import (
	"context"
	"encoding/base64"
	"maps"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	client "github.com/twmb/franz-go/pkg/sasl"
	clientscram "github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/security/scram"
	"github.com/karstlog/karst/protocol"
)

type store struct {
	users   map[string]scram.Credential
	token   DelegationToken // with the id "id"
	arrives time.Time
}

func (s *store) Credential(user string, m scram.Mechanism) (scram.Credential, bool) {
	c, ok := s.users[user+m.String()]
	return c, ok
}

func (s *store) Decoys() *scram.DecoyCredentials { return scram.NewDecoyCredentials(maps.All(s.users)) }

func (s *store) Token(id string) (DelegationToken, bool) {
	return s.token, id == "id" && !time.Now().Before(s.arrives)
}

// set uses the salt of the example in RFC 7677.
func (s *store) set(user, password string, m scram.Mechanism) {
	salt := certstest.Must(base64.StdEncoding.DecodeString("W22ZaJ0SNY7soEsUEjb6gQ=="))
	s.users[user+m.String()] = certstest.Must(scram.DeriveCredential(m, password, salt, 4096))
}

func newAccounts() (*Accounts, *store) {
	s := &store{users: map[string]scram.Credential{}}
	s.token = DelegationToken{Owner: "User:owner", Password: "mac", Expires: time.Now().Add(time.Hour)}
	s.set("user", "pencil", scram.SHA256)
	return NewAccounts(s, "cluster", time.Now), s
}

const (
	rfcNonce = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0"
	rfcFirst = "n,,n=user,r=rOprNGfwEbeRWgbNEkqO"
	rfcFinal = "c=biws,r=rOprNGfwEbeRWgbNEkqO" + rfcNonce + ",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="
)

func TestSCRAMFollowsRFC7677(t *testing.T) {
	a, s := newAccounts()
	begin := func(nonce string) *scramExchange {
		exchange := &scramExchange{accounts: a, mechanism: scram.SHA256, nonce: nonce}
		exchange.handleClientFirst(t.Context(), rfcFirst)
		return exchange
	}
	if got := begin(rfcNonce).handleClientFinal(rfcFinal); !got.Done || string(got.Reply) != "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=" {
		t.Errorf("%+v", got)
	}
	if begin("other").handleClientFinal(rfcFinal).Done {
		t.Error("a replay succeeded")
	}
	exchange := begin(rfcNonce)
	clear(s.users)
	if exchange.handleClientFinal(rfcFinal).Done {
		t.Error("a user who was deleted during the login got in")
	}
}

// runSCRAMExchange returns the salt and iteration count that the server showed, and its last step.
func runSCRAMExchange(t *testing.T, a *Accounts, m client.Mechanism) (string, protocol.SASLStep) {
	hash, _ := scram.ParseMechanism(m.Name())
	exchange := a.StartSCRAM(hash)
	session, message, _ := m.Authenticate(t.Context(), "")
	first := exchange(t.Context(), message)
	_, message, err := session.Challenge(first.Reply)
	if err != nil {
		t.Fatal(err, first.Failure)
	}
	last := exchange(t.Context(), message)
	if _, _, err := session.Challenge(last.Reply); last.Done && err != nil {
		t.Error(err)
	}
	_, salt, _ := strings.Cut(string(first.Reply), ",")
	return salt, last
}

// An unknown user fails like a wrong password, and a password change invalidates the cached one.
func TestSCRAMDoesNotRevealUsers(t *testing.T) {
	a, s := newAccounts()
	s.set("a,=2C", "pw", scram.SHA512)
	_, got := runSCRAMExchange(t, a, clientscram.Auth{User: "a,=2C", Pass: "pw"}.AsSha512Mechanism())
	if !got.Done || got.Principal != "User:a,=2C" {
		t.Errorf("%+v", got)
	}
	nobody := clientscram.Auth{User: "nobody", Pass: "x"}.AsSha256Mechanism()
	_, wrong := runSCRAMExchange(t, a, clientscram.Auth{User: "user", Pass: "x"}.AsSha256Mechanism())
	salt, unknown := runSCRAMExchange(t, a, nobody)
	elsewhere, _ := runSCRAMExchange(t, NewAccounts(s, "cluster", time.Now), nobody)
	if wrong.Failure.Message != unknown.Failure.Message || salt != elsewhere {
		t.Errorf("%v, %v; salts %s, %s", wrong.Failure, unknown.Failure, salt, elsewhere)
	}
}

func TestDelegationTokenAuthentication(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, s := newAccounts()
		s.arrives = time.Now().Add(300 * time.Millisecond)
		token := clientscram.Auth{User: "id", Pass: "mac", IsToken: true}
		for _, m := range []client.Mechanism{token.AsSha256Mechanism(), token.AsSha512Mechanism()} {
			_, got := runSCRAMExchange(t, a, m)
			if !got.Done || !got.ViaToken || got.Principal != "User:owner" || !got.Expires.Equal(s.token.Expires) {
				t.Errorf("%+v", got)
			}
		}
		for _, bad := range []clientscram.Auth{
			{User: "id", Pass: "mac"}, {User: "id", Pass: "x", IsToken: true}, {User: "user", Pass: "pencil", IsToken: true},
		} {
			if _, got := runSCRAMExchange(t, a, bad.AsSha256Mechanism()); got.Done {
				t.Errorf("%+v got in", bad)
			}
		}
		if a.CheckPassword(t.Context(), nil, "id", "mac") {
			t.Error("the cached token works as a password")
		}
		time.Sleep(time.Hour)
		if _, got := runSCRAMExchange(t, a, token.AsSha256Mechanism()); got.Done {
			t.Error("an expired token got in")
		}
	})
}

func TestPlainPasswordCacheFollowsUserChanges(t *testing.T) {
	a, s := newAccounts()
	check := func(ctx context.Context, static map[string]string, message string, want bool) {
		t.Helper()
		if got := a.StartPlain(static)(ctx, []byte(strings.ReplaceAll(message, " ", "\x00"))); got.Done != want {
			t.Errorf("%q: %+v", message, got)
		}
	}
	ctx := t.Context()
	check(ctx, nil, "user user pencil", true)
	check(ctx, nil, "admin user pencil", false)
	check(ctx, nil, " user pencil ", false)
	check(ctx, map[string]string{"user": "jaas"}, " user pencil", false)
	s.set("user", "pen", scram.SHA256)
	check(ctx, nil, " user pencil", false)
	check(ctx, nil, " user pen", true)

	a.slots = nil // as if wrong passwords occupied every slot
	ended, cancel := context.WithCancel(ctx)
	cancel()
	check(ended, nil, " user pen", true)
	clear(s.users)
	check(ended, nil, " user pen", false)
}

func TestJAASGrammar(t *testing.T) {
	m, err := ParseJAAS("/* c */ a.B REQUIRED a=x a = b-1.$ // c\n" + `"user_a@b c"='i"t' e="\101\u0041\t\\//é;" f="" ;`)
	if want := map[string]string{"a": "b-1.$", "user_a@b c": `i"t`, "e": "Au0041\t\\//é;", "f": ""}; !maps.Equal(m.Options, want) {
		t.Errorf("%q, %v", m.Options, err)
	}
	for _, rest := range []string{`a=123;`, `a=p@ss;`, `a="x", b="y";`, `a="x"`, `a="x";;`, `a="x;`, "a=\"x\ny\";", `a;`, "# c\n;"} {
		if _, err := ParseJAAS("a.B required " + rest); err == nil {
			t.Errorf("%s is accepted", rest)
		}
	}
}

func FuzzSettings(f *testing.F) {
	f.Add(`a.B required a="\101\"" 'b c'=d; // e`)
	f.Add(`KafkaServer { a.B required; };`)
	f.Add(`{"keys":[{"kty":"RSA","n":"AQAB","e":"AQAB"},{"kty":"oct","k":"AQAB"}]}`)
	f.Fuzz(func(t *testing.T, text string) {
		_, _ = ParseJAASFile(text)
		if m, err := ParseJAAS(text); err == nil && !strings.Contains(text, m.Class) {
			t.Errorf("class %q", m.Class)
		}
		keys, _, _ := parseKeySet(text)
		for _, key := range keys {
			if !key.IsPublic() {
				t.Errorf("key of type %T", key.Key)
			}
		}
	})
}

func FuzzSASLMessages(f *testing.F) {
	f.Add([]byte(rfcFirst), []byte(rfcFinal))
	f.Add([]byte("n,a=id,n=id,r=x,tokenauth=true"), []byte("\x00user\x00x"))
	f.Add([]byte("n,a=x,\x01auth=Bearer eyJhbGciOiJub25lIn0.eyJleHAiOjFlMTB9.\x01k=v\x01\x01"), []byte{1})
	f.Add([]byte("n,,\x01auth=Bearer eyJhbGciOiJSUzI1NiJ9.e30.AA\x01\x01"), []byte{})
	a, s := newAccounts()
	s.set("user", "not in any seed", scram.SHA256)
	a.slots = nil // with the context that has ended: no derivations and no waiting
	ctx, cancel := context.WithCancel(f.Context())
	cancel()
	keys := certstest.Must(OpenKeySet(ctx, KeySetOptions{
		File: certstest.WriteTempFile(f, `{"keys":[{"kty":"RSA","n":"AQAB","e":"AQAB"}]}`),
	}, nil))
	f.Fuzz(func(t *testing.T, first, second []byte) {
		for i, exchange := range []protocol.SASLExchange{
			a.StartPlain(nil),
			(&scramExchange{accounts: a, mechanism: scram.SHA256, nonce: rfcNonce}).step,
			(&BearerValidator{Verify: keys.Verify, Now: time.Now, SubjectClaim: "sub"}).Step,
			(&BearerValidator{Verify: UnsecuredTokenPayload, Now: time.Now, SubjectClaim: "sub", Issuer: "not in any seed"}).Step,
		} {
			if exchange(ctx, first).Done || exchange(ctx, second).Done {
				t.Errorf("mechanism %d accepted a login without the secret", i)
			}
		}
	})
}
