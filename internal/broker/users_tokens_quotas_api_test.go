package broker_test

import (
	"encoding/base64"
	"math"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

// withAccounts starts a broker that requires authentication. The users root, ann, bob and cy have
// the password NAME-secret, and only root has permissions.
func withAccounts(t *testing.T, opts ...karsttest.Option) *karsttest.Broker {
	for name, value := range map[string]string{
		"listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT",
		"sasl.enabled.mechanisms":        "PLAIN,SCRAM-SHA-256",
		"authorizer.class.name":          "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"karst.admin.user":               "root",
		"karst.admin.password":           "root-secret",
		"karst.client.users":             "ann,bob;cy",
		"karst.client.passwords":         "ann-secret,bob-secret;cy-secret",
	} {
		opts = append(opts, karsttest.Setting(name, value))
	}
	return karsttest.Start(t, opts...)
}

func dialAccount(t *testing.T, b *karsttest.Broker, user string) *wire {
	t.Helper()
	w := dial(t, b)
	ask[*kmsg.SASLHandshakeResponse](w, 1, &kmsg.SASLHandshakeRequest{Mechanism: "PLAIN"})
	req := &kmsg.SASLAuthenticateRequest{SASLAuthBytes: []byte("\x00" + user + "\x00" + user + "-secret")}
	want(t, "login of "+user, ask[*kmsg.SASLAuthenticateResponse](w, 2, req).ErrorCode, 0)
	return w
}

func scramClient(t *testing.T, b *karsttest.Broker, a scram.Auth) *kgo.Client {
	return connect(t, b, kgo.SASL(a.AsSha256Mechanism()))
}

func TestUserChangesTakeEffectImmediately(t *testing.T) {
	b := withAccounts(t)
	admin := kadm.NewClient(scramClient(t, b, scram.Auth{User: "root", Pass: "root-secret"}))
	for _, password := range []string{"one", "two", ""} {
		var remove []kadm.DeleteSCRAM
		set := []kadm.UpsertSCRAM{{User: "dee", Mechanism: kadm.ScramSha256, Iterations: 4096, Password: password}}
		if password == "" {
			remove, set = []kadm.DeleteSCRAM{{User: "dee", Mechanism: kadm.ScramSha256}}, nil
		}
		if r, err := admin.AlterUserSCRAMs(t.Context(), remove, set); err != nil || r.Error() != nil {
			t.Fatal(r, err)
		}
		for _, try := range []string{"one", "two"} {
			if err := scramClient(t, b, scram.Auth{User: "dee", Pass: try}).Ping(t.Context()); (err == nil) != (try == password) {
				t.Errorf("password %q, login with %q: %v", password, try, err)
			}
		}
	}
}

func TestUserRequestsReturnKafkaErrorCodes(t *testing.T) {
	w := dial(t, karsttest.Start(t))
	set := func(name string, mechanism int8, iterations int32) kmsg.AlterUserSCRAMCredentialsRequestUpsertion {
		return kmsg.AlterUserSCRAMCredentialsRequestUpsertion{
			Name: name, Mechanism: mechanism, Iterations: iterations, Salt: []byte("s"), SaltedPassword: []byte("p"),
		}
	}
	altered := ask[*kmsg.AlterUserSCRAMCredentialsResponse](w, 0, &kmsg.AlterUserSCRAMCredentialsRequest{
		Upsertions: []kmsg.AlterUserSCRAMCredentialsRequestUpsertion{
			set("good", 2, 16384), set("", 1, 4096), set("few", 1, 4095), set("many", 1, 16385), set("md5", 3, 4096), set("twice", 1, 4096),
		},
		Deletions: []kmsg.AlterUserSCRAMCredentialsRequestDeletion{{Name: "twice", Mechanism: 2}, {Name: "missing", Mechanism: 1}},
	}).Results
	for i, code := range []int16{0, 93, 93, 93, 33, 92, 91} {
		want(t, altered[i].User, altered[i].ErrorCode, code)
	}
	req := kmsg.NewPtrDescribeUserSCRAMCredentialsRequest()
	all := ask[*kmsg.DescribeUserSCRAMCredentialsResponse](w, 0, req).Results
	if len(all) != 1 || all[0].CredentialInfos[0].Iterations != 16384 {
		t.Errorf("described %+v", all)
	}
	req.Users = []kmsg.DescribeUserSCRAMCredentialsRequestUser{{Name: "good"}, {Name: "good"}, {Name: "missing"}}
	named := ask[*kmsg.DescribeUserSCRAMCredentialsResponse](w, 0, req).Results
	want(t, "named twice", named[0].ErrorCode, 92)
	want(t, "missing", named[1].ErrorCode, 91)
}

func newToken(w *wire, owner, renewerType string) *kmsg.CreateDelegationTokenResponse {
	return ask[*kmsg.CreateDelegationTokenResponse](w, 3, &kmsg.CreateDelegationTokenRequest{
		OwnerPrincipalType: new("User"), OwnerPrincipalName: &owner, MaxLifetimeMillis: math.MaxInt64,
		Renewers: []kmsg.CreateDelegationTokenRequestRenewer{{PrincipalType: renewerType, PrincipalName: "bob"}},
	})
}

func visibleTokens(w *wire, owners []kmsg.DescribeDelegationTokenRequestOwner) int {
	return len(ask[*kmsg.DescribeDelegationTokenResponse](w, 3, &kmsg.DescribeDelegationTokenRequest{Owners: owners}).TokenDetails)
}

// withTokens returns a broker that issues tokens, and its clock in Unix milliseconds.
func withTokens(t *testing.T, opts ...karsttest.Option) (*karsttest.Broker, *atomic.Int64) {
	clock := new(atomic.Int64)
	clock.Store(time.Now().UnixMilli())
	return withAccounts(t, append(opts, karsttest.Clock(func() time.Time { return time.UnixMilli(clock.Load()) }),
		karsttest.Setting("delegation.token.secret.key", "key"), karsttest.Setting("delegation.token.expiry.time.ms", "1000000"),
		karsttest.Setting("delegation.token.max.lifetime.ms", "1500000"))...), clock
}

// Only the owner and the renewers can change a token, and never beyond its maximum lifetime.
func TestDelegationTokenLifecycle(t *testing.T) {
	b, clock := withTokens(t)
	root, ann, bob, cy := dialAccount(t, b, "root"), dialAccount(t, b, "ann"), dialAccount(t, b, "bob"), dialAccount(t, b, "cy")
	want(t, "for another owner", newToken(cy, "ann", "User").ErrorCode, 65)
	want(t, "a group as renewer", newToken(ann, "", "Group").ErrorCode, 67)
	token, issued := newToken(root, "ann", "User"), clock.Load()
	if token.PrincipalName != "ann" || token.ExpiryTimestamp != issued+1_000_000 || token.MaxTimestamp != issued+1_500_000 {
		t.Fatalf("%+v", token)
	}
	none := []kmsg.DescribeDelegationTokenRequestOwner{}
	got := [...]int{visibleTokens(ann, nil), visibleTokens(bob, nil), visibleTokens(cy, nil), visibleTokens(ann, none)}
	if got != [4]int{1, 1} {
		t.Errorf("owner, renewer, stranger and an empty filter see %v", got)
	}
	holder := scram.Auth{User: token.TokenID, Pass: base64.StdEncoding.EncodeToString(token.HMAC), IsToken: true}
	r, err := kmsg.NewPtrCreateDelegationTokenRequest().RequestWith(t.Context(), scramClient(t, b, holder))
	if err != nil || r.ErrorCode != 64 {
		t.Errorf("a token asks for a token: %+v, %v", r, err)
	}

	renew := func(w *wire, period int64) *kmsg.RenewDelegationTokenResponse {
		return ask[*kmsg.RenewDelegationTokenResponse](w, 2, &kmsg.RenewDelegationTokenRequest{HMAC: token.HMAC, RenewTimeMillis: period})
	}
	expire := func(w *wire, period int64) int16 {
		req := &kmsg.ExpireDelegationTokenRequest{HMAC: token.HMAC, ExpiryPeriodMillis: period}
		return ask[*kmsg.ExpireDelegationTokenResponse](w, 2, req).ErrorCode
	}
	if renewal, deletion := renew(root, -1).ErrorCode, expire(cy, -1); renewal != 63 || deletion != 63 {
		t.Fatalf("renewal by an administrator: code %d; deletion by a stranger: code %d", renewal, deletion)
	}
	now := clock.Add(900_000)
	if short, long := renew(ann, 5).ExpiryTimestamp, renew(bob, -1).ExpiryTimestamp; short != now+5 || long != token.MaxTimestamp {
		t.Errorf("renewed for %d and %d ms", short-now, long-now)
	}
	want(t, "expiry in 10 ms", expire(bob, 10), 0)
	clock.Add(11)
	want(t, "late renewal", renew(ann, -1).ErrorCode, 66)
	want(t, "late extension", expire(ann, math.MaxInt64), 66)
	want(t, "deletion", expire(ann, -1), 0)
	want(t, "second deletion", expire(ann, -1), 62)
	if scramClient(t, b, holder).Ping(t.Context()) == nil {
		t.Error("a deleted token logs in")
	}
	anonymous := dial(t, karsttest.Start(t, karsttest.Setting("delegation.token.secret.key", "key")))
	want(t, "without a login", newToken(anonymous, "", "User").ErrorCode, 64)
}

func TestExpiredTokensAreRemoved(t *testing.T) {
	b, clock := withTokens(t, karsttest.Setting("delegation.token.expiry.check.interval.ms", "5"))
	ann := dialAccount(t, b, "ann")
	for range 2 {
		want(t, "creation", newToken(ann, "", "User").ErrorCode, 0)
		clock.Add(600_000)
	}
	testkit.Eventually(t, "only the newer token is left", func() bool { return visibleTokens(ann, nil) == 1 })
}
