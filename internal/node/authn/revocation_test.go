package authn_test

import (
	"encoding/base64"
	"errors"
	"io"
	"os"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

var allAuthSettings = []string{
	"sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512,OAUTHBEARER", "karst.sasl.oauthbearer.unsecured=true",
	"listener.name.ssl.ssl.client.auth=required", "ssl.principal.mapping.rules=RULE:^CN=(.*)$/$1/",
	"delegation.token.secret.key=canary", "karst.client.users=alice,bob", "karst.client.passwords=canary,canary",
}

func (b *broker) authenticated(m sasl.Mechanism) *peer {
	b.t.Helper()
	p := b.dial("SASL_PLAINTEXT")
	if err := p.saslAuth(m); err != nil {
		b.t.Fatal(m.Name(), err)
	}
	return p
}

func (b *broker) newToken(p *peer) (*kmsg.CreateDelegationTokenResponse, sasl.Mechanism) {
	b.t.Helper()
	t := certstest.Must((&kmsg.CreateDelegationTokenRequest{Version: 1}).RequestWith(b.t.Context(), p))
	b.expect("create a token", kerr.ErrorForCode(t.ErrorCode), nil)
	return t, scram.Auth{
		User: t.TokenID, Pass: base64.StdEncoding.EncodeToString(t.HMAC), IsToken: true,
	}.AsSha512Mechanism()
}

func (b *broker) revoke(q kctlmsg.RevokePrincipalRequest, opts ...kgo.Opt) error {
	listener := "PLAINTEXT"
	if len(opts) > 0 {
		listener = "SASL_PLAINTEXT"
	}
	opts = append(opts, kgo.SoftwareNameAndVersion("kctl", "test"), kgo.MaxVersions(nil))
	_, err := ops.Client{Kafka: b.client(listener, opts...)}.Revoke(b.t.Context(), q)
	return err
}

// Deleting or revoking a user ends its sessions of every mechanism and its tokens. Older bearer
// tokens stay rejected.
func TestRevocationEndsSessionsOfEveryMechanism(t *testing.T) {
	for name, end := range map[string]func(*broker) error{
		"revoke": func(b *broker) error { return b.revoke(kctlmsg.RevokePrincipalRequest{Principal: "User:alice"}) },
		"delete": func(b *broker) error {
			return b.revoke(kctlmsg.RevokePrincipalRequest{Principal: "User:alice", Delete: true})
		},
		"delete oneself": func(b *broker) error {
			return b.revoke(kctlmsg.RevokePrincipalRequest{Principal: "User:alice", Delete: true}, kgo.SASL(alice))
		},
		"Kafka's request": func(b *broker) (err error) {
			adm := kadm.NewClient(b.client("SASL_PLAINTEXT", kgo.SASL(alice)))
			for _, m := range []kadm.ScramMechanism{kadm.ScramSha256, kadm.ScramSha512} {
				r, failed := adm.AlterUserSCRAMs(b.t.Context(), []kadm.DeleteSCRAM{{User: "alice", Mechanism: m}}, nil)
				err = errors.Join(err, failed, r.Error())
			}
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := start(t, allAuthSettings...)
			bearer := unsigned(claims{"iat": time.Now().Unix()})
			_, token := b.newToken(b.authenticated(alice))
			_, othersToken := b.newToken(b.authenticated(password("bob", "canary")))
			other, open := b.authenticated(othersToken), map[string]*peer{
				"PLAIN": b.authenticated(alice), "OAuth": b.authenticated(bearer), "token": b.authenticated(token),
				"SCRAM":       b.authenticated(scram.Auth{User: "alice", Pass: "canary"}.AsSha512Mechanism()),
				"certificate": b.dial("SSL", presenting(ca.Issue("alice"))),
			}
			for kind, p := range open {
				b.expect(kind+" before", p.metadata(), nil)
			}
			if err := end(b); err != nil {
				t.Fatal(err)
			}
			for kind, p := range open {
				b.expect(kind+" afterwards", p.metadata(), errClosed)
			}
			b.expect("another user", other.metadata(), nil)
			b.logged(`"principal":"User:alice".*"mechanism":"SSL","detail":"connection ended: the`)

			tryAuth := func(m sasl.Mechanism) error { return b.dial("SASL_PLAINTEXT").saslAuth(m) }
			b.expect("the old bearer token", tryAuth(bearer), errAuthFailed)
			b.expect("a bearer token without iat", tryAuth(unsigned(nil)), errAuthFailed)
			b.expect("a future bearer token", tryAuth(unsigned(claims{"iat": time.Now().Unix() + 600})), errAuthFailed)
			// A new token is accepted as soon as its whole second is later than the revocation.
			testkit.Await(t, func() error { return tryAuth(unsigned(claims{"iat": time.Now().Unix()})) })
			if err := tryAuth(alice); (err == nil) != (name == "revoke") {
				t.Errorf("the password: %v", err)
			}
			left := certstest.Must(kadm.NewClient(b.client("SASL_PLAINTEXT", kgo.SASL(password("bob", "canary")))).
				DescribeDelegationTokens(t.Context()))
			if len(left) != 1 || left[0].Owner.Name != "bob" {
				t.Errorf("tokens left: %v", left)
			}
			b.expect("undo", b.revoke(kctlmsg.RevokePrincipalRequest{Principal: "User:alice", Undo: true}), nil)
			b.expect("the old bearer token after --undo", tryAuth(bearer), nil)
		})
	}
}

func TestRevocationEndsWaitingFetch(t *testing.T) {
	b := start(t, allAuthSettings...)
	certstest.Must(kadm.NewClient(b.client("PLAINTEXT")).CreateTopic(t.Context(), 1, 1, nil, "t"))
	p := b.authenticated(alice)
	fetch := &kmsg.FetchRequest{Version: 4, ReplicaID: -1, MaxWaitMillis: 3_600_000, MinBytes: 1, MaxBytes: 1 << 20}
	fetch.Topics = []kmsg.FetchRequestTopic{
		{Topic: "t", Partitions: []kmsg.FetchRequestTopicPartition{{PartitionMaxBytes: 1 << 20}}},
	}
	certstest.Must(p.Write(kmsg.NewRequestFormatter().AppendRequest(nil, fetch, 1)))
	b.expect("revoke", b.revoke(kctlmsg.RevokePrincipalRequest{Principal: "User:alice"}), nil)
	if _, err := io.Copy(io.Discard, p); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("the connection stays open")
	}
}

func TestAdminCanExpireAnyTokenButNotCreateOneForDeletedUser(t *testing.T) {
	b := start(t, append([]string{
		"authorizer.class.name=karst", "super.users=User:ANONYMOUS", "karst.admin.user=root", "karst.admin.password=canary",
	}, allAuthSettings...)...)
	created, token := b.newToken(b.authenticated(alice))
	p := b.authenticated(token)
	as := func(user string) *kadm.Client {
		return kadm.NewClient(b.client("SASL_PLAINTEXT", kgo.SASL(password(user, "canary"))))
	}
	_, err := as("bob").ExpireDelegationToken(t.Context(), created.HMAC, -time.Millisecond)
	b.expect("a stranger ends it", err, kerr.DelegationTokenOwnerMismatch)
	_, err = as("root").RenewDelegationToken(t.Context(), created.HMAC, time.Hour)
	b.expect("the administrator renews it", err, kerr.DelegationTokenOwnerMismatch)
	soon := certstest.Must(as("root").ExpireDelegationToken(t.Context(), created.HMAC, time.Hour))
	renewed := certstest.Must(as("alice").RenewDelegationToken(t.Context(), created.HMAC, 2*time.Hour))
	if renewed.After(soon) {
		t.Errorf("the owner moves the end from %v to %v", soon, renewed)
	}
	b.expect("the token's connection", p.metadata(), nil)
	_, err = as("root").ExpireDelegationToken(t.Context(), created.HMAC, -time.Millisecond)
	b.expect("the administrator ends it", err, nil)
	b.expect("the token's connection", p.metadata(), errClosed)
	b.logged(`"allowed":true,"principal":"User:root".*"resource":"` + created.TokenID + `","detail":"expire"`)

	gone := kctlmsg.RevokePrincipalRequest{Principal: "User:alice", Delete: true}
	if err := b.revoke(gone, kgo.SASL(password("bob", "canary"))); !errors.As(err, new(*kctlmsg.DeniedError)) {
		t.Errorf("a stranger deletes a user: %v", err)
	}
	b.expect("delete", b.revoke(gone), nil)
	owner := &kadm.Principal{Type: "User", Name: "alice"}
	_, err = as("root").CreateDelegationToken(t.Context(), kadm.CreateDelegationToken{Owner: owner})
	b.expect("a token for a deleted user", err, kerr.DelegationTokenAuthorizationFailed)
}

func TestRevokingCertificateClosesItsConnections(t *testing.T) {
	testkit.Slow(t)
	ann, bob, old := ca.Issue("ann"), ca.Issue("bob"), ca.Issue("old")
	file := certstest.WriteTempFile(t, ca.CRL(time.Now(), old))
	b := start(t, users, "karst.ssl.crl.location="+file, "ssl.client.auth=required",
		"listener.name.sasl_ssl.ssl.client.auth=required")
	b.expect("revoked before the start", b.dial("SSL", presenting(old)).metadata(), errClosed)
	byCertificate, byPassword := b.dial("SSL", presenting(ann)), b.dial("SASL_SSL", presenting(ann))
	other := b.dial("SSL", presenting(bob))
	b.expect("before", errors.Join(byCertificate.metadata(), byPassword.saslAuth(alice), other.metadata()), nil)

	certstest.ReplaceViaSymlink(t, file, ca.CRL(time.Now(), old, ann))
	b.until("the connections end", func() bool { return byCertificate.metadata() != nil && byPassword.metadata() != nil })
	b.expect("a new connection", b.dial("SSL", presenting(ann)).metadata(), errClosed)
	b.expect("another certificate", other.metadata(), nil)
	b.logged(`connection ended: the certificate is revoked: CN=ann`)
}
