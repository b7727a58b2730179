package authn_test

import (
	"cmp"
	"testing"

	"github.com/go-jose/go-jose/v4"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"

	"github.com/karstlog/karst/internal/security/certs/certstest"
)

func startWithIssuer(t *testing.T, sets ...string) *broker {
	return start(t, append([]string{
		"sasl.enabled.mechanisms=PLAIN,OAUTHBEARER", "sasl.oauthbearer.expected.issuer=idp",
		"sasl.oauthbearer.jwks.endpoint.url=file://" + certstest.WriteTempFile(t, keySet(ca, "k1")),
		"sasl.oauthbearer.expected.audience=karst",
	}, sets...)...)
}

func issued(c claims) sasl.Mechanism { return signed(jose.ES256, ca.Key, "k1", c) }

func (b *broker) addUser(name string) {
	b.t.Helper()
	user := kadm.UpsertSCRAM{User: name, Mechanism: kadm.ScramSha256, Iterations: 4096, Password: "canary"}
	r, err := kadm.NewClient(b.client("PLAINTEXT")).AlterUserSCRAMs(b.t.Context(), nil, []kadm.UpsertSCRAM{user})
	b.expect("add a user", cmp.Or(err, r.Error()), nil)
}

func TestTokenCannotTakeAnotherUsersName(t *testing.T) {
	b := startWithIssuer(t, "sasl.oauthbearer.sub.claim.name=name", "karst.sasl.oauthbearer.shared.users=User:bob",
		"listener.name.sasl_ssl.plain."+users, "super.users=User:root",
		"listener.name.sasl_ssl."+"karst.sasl.oauthbearer.allow.unverified.address=true",
		"listener.name.ssl.ssl.client.auth=required", "ssl.principal.mapping.rules=RULE:^CN=(.*)$/$1/,DEFAULT")
	b.addUser("admin")
	for name, want := range map[string]error{
		"admin": errAuthFailed, "alice": errAuthFailed, "ANONYMOUS": errAuthFailed, "root": errAuthFailed, "CN=app,O=x": errAuthFailed,
		"bob": nil, "ann": nil, "aGk=": nil,
	} {
		b.expect(name, b.dial("SASL_PLAINTEXT").saslAuth(issued(claims{"name": name})), want)
	}
	b.logged(`"allowed":false,"principal":"User:admin".*a user with a password.*karst.sasl.oauthbearer.shared.users`)

	unverified := issued(claims{"name": "a@x", "email": "a@x", "email_verified": false})
	b.expect("an unverified address", b.dial("SASL_PLAINTEXT").saslAuth(unverified), errAuthFailed)
	b.expect("where it is allowed", b.dial("SASL_SSL").saslAuth(unverified), nil)

	early := b.authenticated(issued(claims{"name": "app"}))
	b.addUser("app")
	b.until("the login ends, since its name has a password", func() bool { return early.metadata() != nil })
}

func TestClientKeepsPrincipalWhenMigratingToOAuth(t *testing.T) {
	b := startWithIssuer(t, "listener.name.sasl_ssl.plain."+users)
	b.expect("a request", b.authenticated(issued(claims{"sub": "alice"})).metadata(), nil)
	b.logged("also used by a user with a password.*principal=User:alice")
}

func TestGroupPrincipalsComeFromOAuthToken(t *testing.T) {
	b := startWithIssuer(t, "karst.sasl.oauthbearer.groups.claim.name=groups", "authorizer.class.name=karst",
		"super.users=User:ANONYMOUS", "delegation.token.secret.key=canary", "listener.name.sasl_plaintext.plain."+users,
		"offsets.topic.num.partitions=1", "group.consumer.assignment.interval.ms=0")
	admin := kadm.NewClient(b.client("PLAINTEXT"))
	certstest.Must(admin.CreateTopic(t.Context(), 1, 1, nil, "payroll"))
	certstest.Must(admin.CreateACLs(t.Context(), kadm.NewACLs().Allow("Group:staff").Topics("*").Groups("*").
		ResourcePatternType(kadm.ACLPatternLiteral).Operations(kadm.OpRead)))
	certstest.Must(admin.CreateACLs(t.Context(), kadm.NewACLs().Deny("Group:contractors").Topics("payroll").
		ResourcePatternType(kadm.ACLPatternLiteral).Operations(kadm.OpAll)))
	in := func(groups ...string) sasl.Mechanism { return issued(claims{"groups": append([]string{}, groups...)}) }
	describe := func(p *peer) error {
		req := &kmsg.MetadataRequest{Version: 1, Topics: []kmsg.MetadataRequestTopic{{Topic: new("payroll")}}}
		return kerr.ErrorForCode(certstest.Must(req.RequestWith(t.Context(), p)).Topics[0].ErrorCode)
	}
	p := b.authenticated(in("staff"))
	b.until("the group allows it", func() bool { return describe(p) == nil })

	// The coordinator remembers which topics of a pattern a member may describe.
	beat := &kmsg.ConsumerGroupHeartbeatRequest{
		Version: 1, Group: "g", MemberID: "m", RebalanceTimeoutMillis: 60_000, SubscribedTopicRegex: new("pay.*"),
		Topics: []kmsg.ConsumerGroupHeartbeatRequestTopic{},
	}
	isAssigned := func(topics int) func() bool {
		return func() bool {
			certstest.Must((&kmsg.FindCoordinatorRequest{CoordinatorKey: "g"}).RequestWith(t.Context(), p))
			body := certstest.Must(p.exchange(kmsg.NewRequestFormatter().AppendRequest(nil, beat, 1)[4:]))
			resp := &kmsg.ConsumerGroupHeartbeatResponse{Version: 1}
			if resp.ReadFrom(body[5:]) != nil || resp.ErrorCode != 0 {
				return false
			}
			beat.MemberEpoch, beat.Topics = resp.MemberEpoch, nil
			return resp.Assignment != nil && len(resp.Assignment.Topics) == topics
		}
	}
	b.until("the member gets the topic", isAssigned(1))
	b.expect("re-authentication", p.saslAuth(in("staff", "contractors")), nil)
	b.expect("with the next token", describe(p), kerr.TopicAuthorizationFailed)
	b.until("the member loses the topic", isAssigned(0))
	b.logged(`"event":"login","allowed":true.*"detail":"Group:contractors, Group:staff"`)
	b.logged(`"resource":"payroll","rule":"Deny Group:contractors `)

	other := b.dial("SASL_SSL")
	b.expect("on another listener", other.saslAuth(in("staff", "contractors")), nil)
	b.expect("its Deny", describe(other), kerr.TopicAuthorizationFailed)
	b.expect("without the claim", b.dial("SASL_SSL").saslAuth(issued(nil)), errAuthFailed)

	noGroups := b.authenticated(in())
	created := certstest.Must((&kmsg.CreateDelegationTokenRequest{Version: 1}).RequestWith(t.Context(), noGroups))
	b.expect("a new token", kerr.ErrorForCode(created.ErrorCode), kerr.DelegationTokenRequestNotAllowed)
	older, _ := b.newToken(b.authenticated(alice))
	renew := &kmsg.RenewDelegationTokenRequest{Version: 1, HMAC: older.HMAC}
	renewed := certstest.Must(renew.RequestWith(t.Context(), p))
	b.expect("a renewal", kerr.ErrorForCode(renewed.ErrorCode), kerr.DelegationTokenRequestNotAllowed)
	prolong := &kmsg.ExpireDelegationTokenRequest{Version: 1, HMAC: older.HMAC, ExpiryPeriodMillis: 1 << 40}
	r := certstest.Must(prolong.RequestWith(t.Context(), p))
	if r.ErrorCode != 0 || r.ExpiryTimestamp > older.ExpiryTimestamp {
		t.Errorf("the token ended at %d, and now: %+v", older.ExpiryTimestamp, r)
	}
}
