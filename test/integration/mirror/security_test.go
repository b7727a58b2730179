package mirror_test

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/security/clientauth"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/testcluster"
)

const (
	mirrorKey      = "a key of thirty-two characters or more"
	mirrorPassword = "correct-horse-battery-staple"
	authorizer     = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
)

// securedSource has mutual TLS, SASL and ACLs. Its client is a super user.
type securedSource struct {
	*site
	auth clientauth.Settings // of the user "mirror", who has no permissions yet
}

func startSecuredSource(t *testing.T) securedSource {
	ca := certstest.NewCA("ca")
	server, client := ca.Issue("broker"), ca.Issue("client")
	opts := testcluster.WithSettings(
		"listener.security.protocol.map=PLAINTEXT:SASL_SSL", "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512",
		"listener.name.plaintext.plain.sasl.jaas.config="+
			`org.apache.kafka.common.security.plain.PlainLoginModule required user_root="root";`,
		"ssl.keystore.key="+server.KeyPEM, "ssl.keystore.certificate.chain="+server.CertPEM,
		"ssl.truststore.certificates="+ca.CertPEM, "listener.name.plaintext.ssl.client.auth=required",
		"authorizer.class.name="+authorizer, "super.users=User:root", "offsets.topic.num.partitions=1",
	)
	s := securedSource{site: &site{testcluster.Start(t, 1, testcluster.WithLoopbackPort, testcluster.Lightweight, opts)}}
	s.auth = clientauth.Settings{
		clientauth.SettingBootstrapServers: s.address(), clientauth.SettingSecurityProtocol: "SASL_SSL",
		clientauth.SettingSASLMechanism: "PLAIN", clientauth.SettingUsername: "root",
		clientauth.SettingPassword: "root", clientauth.SettingTrustedCAs: ca.CertPEM,
		clientauth.SettingCertificateChain: client.CertPEM, clientauth.SettingPrivateKey: client.KeyPEM,
	}
	s.AuthOptions = certstest.Must(s.auth.Options())
	s.ReconnectClients()
	s.auth[clientauth.SettingSASLMechanism], s.auth[clientauth.SettingUsername], s.auth[clientauth.SettingPassword] =
		"SCRAM-SHA-512", "mirror", mirrorPassword
	user := kadm.UpsertSCRAM{User: "mirror", Mechanism: kadm.ScramSha512, Iterations: 4096, Password: mirrorPassword}
	s.Eventually(func() error {
		altered, err := s.Admin.AlterUserSCRAMs(s.Ctx(), nil, []kadm.UpsertSCRAM{user})
		return cmp.Or(err, altered.Error())
	})
	certstest.Must(s.Admin.CreateTopic(s.Ctx(), 1, 1, nil, "t"))
	s.Produce("t", 0, "a", "b")
	s.commitAt("app", "t", 1)
	s.grant(allowing("mirror", kadm.OpRead, kadm.OpDescribeConfigs).Topics("t"))
	return s
}

func (s securedSource) authPairs() (pairs []string) {
	for name, value := range s.auth {
		pairs = append(pairs, name+"="+value)
	}
	return pairs
}

func allowing(user string, ops ...kadm.ACLOperation) *kadm.ACLBuilder {
	return kadm.NewACLs().Allow("User:" + user).AllowHosts("*").Operations(ops...).
		ResourcePatternType(kadm.ACLPatternLiteral)
}

func (s *site) grant(b *kadm.ACLBuilder) {
	s.T.Helper()
	for _, r := range certstest.Must(s.Admin.CreateACLs(s.Ctx(), b)) {
		s.Must(r.Err)
	}
}

func (s *site) revoke(b *kadm.ACLBuilder) {
	s.T.Helper()
	for _, r := range certstest.Must(s.Admin.DeleteACLs(s.Ctx(), b)) {
		s.Must(r.Err)
	}
}

func (s *site) setQuota(op kadm.AlterClientQuotaOp) {
	s.T.Helper()
	op.Key = "producer_byte_rate"
	entry := kadm.AlterClientQuotaEntry{
		Entity: kadm.ClientQuotaEntity{{Type: "user", Name: new("alice")}}, Ops: []kadm.AlterClientQuotaOp{op},
	}
	s.Must(certstest.Must(s.Admin.AlterClientQuotas(s.Ctx(), []kadm.AlterClientQuotaEntry{entry}))[0].Err)
}

// awaitAccess waits until exactly these users may read t and these quotas are set.
func (s *site) awaitAccess(want ...string) {
	s.T.Helper()
	readers := kadm.NewACLs().Allow().AllowHosts().Operations(kadm.OpRead).Topics("t").
		ResourcePatternType(kadm.ACLPatternLiteral)
	ctx := s.Ctx()
	s.Eventually(func() error {
		var got []string
		for _, a := range certstest.Must(s.Admin.DescribeACLs(ctx, readers))[0].Described {
			got = append(got, strings.TrimPrefix(a.Principal, "User:"))
		}
		slices.Sort(got)
		for _, q := range certstest.Must(s.Admin.DescribeClientQuotas(ctx, false, nil)) {
			got = append(got, fmt.Sprint(q.Values[0].Value))
		}
		if !slices.Equal(got, want) {
			return fmt.Errorf("readers and quotas are %q, want %q", got, want)
		}
		return nil
	})
}

func TestMirrorOfASecuredSource(t *testing.T) {
	testkit.SlowParallel(t)
	old, audit := startSecuredSource(t), filepath.Join(t.TempDir(), "audit.log")
	here := startSite(t, 1, testcluster.WithSettings("karst.mirror.key="+mirrorKey, "karst.audit.log="+audit),
		testcluster.WithSettings("authorizer.class.name="+authorizer, "super.users=User:ANONYMOUS"))
	old.grant(allowing("alice", kadm.OpRead).Topics("t"))
	old.grant(allowing("bob", kadm.OpRead).Topics("t"))
	old.setQuota(kadm.AlterClientQuotaOp{Value: 1000})
	here.grant(allowing("bob", kadm.OpRead).Topics("t"))

	// With permissions only on the topic, the records are mirrored, and the other permissions are
	// reported as missing.
	missing := fmt.Sprint(here.create("old", old.site, old.authPairs()...).MissingPermissions)
	for _, want := range []string{"Describe on group *", "ACLs are not copied", "Quotas are not copied, because they cannot be read"} {
		if !strings.Contains(missing, want) {
			t.Errorf("the missing rights lack %q: %s", want, missing)
		}
	}
	if got := here.Read("t", 0, 2); !slices.Equal(got, []string{"0:a", "1:b"}) {
		t.Fatal(got)
	}
	missesGroups := func(m kctlmsg.Mirror) bool {
		o := mirror.CatchUpBlockers(m, 0)
		return len(o) == 1 && strings.Contains(o[0].Reason, "does not have Describe on groups")
	}
	here.await("old", "the obstacle of hidden groups", missesGroups)
	here.change("old", kctlmsg.MirrorActionCutover)
	here.await("old", "the right on groups", func(m kctlmsg.Mirror) bool {
		return notesMention(m.Waiting, "", "Describe on group *")
	})
	here.change("old", kctlmsg.MirrorActionCancel)

	onCluster := allowing("mirror", kadm.OpDescribe, kadm.OpDescribeConfigs).Clusters()
	old.grant(onCluster)
	here.await("old", "the group", func(m kctlmsg.Mirror) bool {
		return notesMention(m.MissingPermissions, "app", "grant Describe") && missesGroups(m)
	})
	old.grant(allowing("mirror", kadm.OpDescribe).Groups("*"))
	here.awaitCommittedOffset("app", "t", 1)
	here.awaitAccess("alice", "bob", "mirror", "1000")
	here.await("old", "the counts", func(m kctlmsg.Mirror) bool {
		return len(m.MissingPermissions) == 0 && m.Groups == 1 && m.ACLs == 7 && m.Quotas == 1 &&
			slices.Equal(m.UsersToCreate, []string{"alice", "bob", "mirror"}) && len(mirror.CatchUpBlockers(m, 0)) == 0
	})

	old.revoke(onCluster) // a source that reveals nothing revokes nothing
	// The source denies access to ACLs, quotas and users, the list of configured groups, and app's
	// settings.
	here.await("old", "the refusals", func(m kctlmsg.Mirror) bool { return len(m.MissingPermissions) == 5 })
	here.awaitAccess("alice", "bob", "mirror", "1000")
	old.revoke(allowing("bob", kadm.OpRead).Topics("t"))
	old.revoke(allowing("alice", kadm.OpRead).Topics("t"))
	old.setQuota(kadm.AlterClientQuotaOp{Remove: true})
	old.grant(onCluster)
	here.awaitAccess("bob", "mirror")
	here.Eventually(func() error {
		text, err := os.ReadFile(audit)
		for line := range strings.Lines(string(text)) {
			if strings.Contains(line, `"Mirror:old"`) && strings.Contains(line, "DeleteAcls") &&
				strings.Contains(line, "User:alice") {
				return nil
			}
		}
		return fmt.Errorf("the audit log lacks the revocation: %v\n%s", err, text)
	})

	here.change("old", kctlmsg.MirrorActionCutover)
	here.awaitState("old", kctlmsg.MirrorStateStopped)
	here.awaitAccess("bob", "mirror")
}

// logBuffer collects a broker's log output.
type logBuffer struct {
	mu   sync.Mutex
	text []byte
}

func (l *logBuffer) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.text = append(l.text, line...)
	return len(line), nil
}

func TestSecretsOfAMirrorAreNeverReadable(t *testing.T) {
	t.Parallel()
	old, dir, log := startSecuredSource(t), t.TempDir(), &logBuffer{}
	shown := map[string][]byte{}
	show := func(reply any) { shown[fmt.Sprint("answer ", len(shown))] = certstest.Must(json.Marshal(reply)) }
	start := func(key string) *site {
		return startSite(t, 1, testcluster.OnDisk(dir), testcluster.WithLogWriter(log), testcluster.WithSettings("karst.mirror.key="+key,
			"karst.audit.log="+filepath.Join(dir, "audit.log"), "offsets.topic.num.partitions=1"))
	}
	wantRejected := func(reply any, f kctlmsg.Failure, want string) {
		t.Helper()
		show(reply)
		if !strings.Contains(f.Reason, want) {
			t.Fatalf("got %q, want a refusal with %q", f.Reason, want)
		}
	}

	here := start("")
	plan := here.tryCreate("old", old.site, false, old.authPairs()...)
	wantRejected(plan, plan.Failure, "openssl rand -base64 32")
	here.Brokers[0].Stop()

	here = start(mirrorKey)
	show(here.create("old", old.site, old.authPairs()...))
	plan = here.tryCreate("wrong", old.site, false, append(old.authPairs(), "sasl.username=stranger")...)
	wantRejected(plan, plan.Failure, "SASL_AUTHENTICATION_FAILED")
	plan = here.tryCreate("jaas", old.site, false, `sasl.jaas.config=M required password="`+mirrorPassword+`";`)
	wantRejected(plan, plan.Failure, "do not read files")
	show(here.awaitEnd("old", "t", 0, 2))
	for _, change := range []string{"bootstrap.servers=" + here.address(), "security.protocol=SASL_PLAINTEXT"} {
		q := kctlmsg.ChangeMirrorRequest{Name: "old", Action: kctlmsg.MirrorActionAlter, Settings: testcluster.ParseSettings(change)}
		reply := here.try(q)
		wantRejected(reply, reply.Failure, "specify sasl.password and ssl.keystore.key again")
	}
	here.Brokers[0].Stop()

	// With a different key, the mirror reports why it is waiting, and resumes once it has the
	// secrets again.
	here = start(strings.ToUpper(mirrorKey))
	show(here.await("old", "the key", func(m kctlmsg.Mirror) bool {
		return strings.Contains(m.SourceError, "karst.mirror.key")
	}))
	old.Produce("t", 0, "c")
	again := here.try(kctlmsg.ChangeMirrorRequest{Name: "old", Action: kctlmsg.MirrorActionAlter, Settings: old.auth})
	here.Must(again.Err())
	show(again)
	show(here.awaitEnd("old", "t", 0, 3))
	here.Brokers[0].Stop()

	shown["the log"] = log.text
	here.Must(filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error { // as a backup has them
		if err == nil && d.Type().IsRegular() {
			shown[path], err = os.ReadFile(path)
		}
		return err
	}))
	if !slices.ContainsFunc(slices.Collect(maps.Values(shown)), func(b []byte) bool {
		return bytes.Contains(b, []byte("sealed:1:"))
	}) || len(log.text) == 0 {
		t.Fatal("the search does not reach the metadata log and the broker's log")
	}
	keyLine := strings.Split(old.auth[clientauth.SettingPrivateKey], "\n")[1]
	encoded := base64.StdEncoding.EncodeToString([]byte(mirrorPassword))[:36] // without the padded end
	for where, text := range shown {
		for _, secret := range []string{mirrorPassword, encoded, keyLine, mirrorKey} {
			if bytes.Contains(text, []byte(secret)) {
				t.Errorf("%s holds %q", where, secret)
			}
		}
	}
}
