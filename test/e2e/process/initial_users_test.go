package process

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/security/firstusers"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// scramAndACLs makes the default listener require authentication, and enables the authorizer.
var scramAndACLs = []string{
	"listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT", "sasl.enabled.mechanisms=SCRAM-SHA-512",
	"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
}

func addFirstUser(t *testing.T, data, name, password string) {
	t.Helper()
	u, err := firstusers.NewUser(name, password)
	if err = errors.Join(err, firstusers.Add(data, u)); err != nil {
		t.Fatal(err)
	}
}

func firstUsersTaken(b *proc.Broker) bool {
	_, err := os.Stat(filepath.Join(b.Data, firstusers.FileName))
	return errors.Is(err, fs.ErrNotExist)
}

// Initial users are created once, and never change an existing password.
func TestInitialUsersAreCreatedOnceAtBootstrap(t *testing.T) {
	testkit.SlowParallel(t)
	secret := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(secret, []byte("root-secret\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	c := proc.NewClusterOf(t, 3, func(int) proc.Options {
		return proc.Options{Settings: scramAndACLs, Env: []string{"KARST_ADMIN_USER=root", "KARST_ADMIN_PASSWORD_FILE=" + secret}}
	})
	addFirstUser(t, c.Broker(2).Data, "ann", "ann-secret")
	c.Start()
	admits := func(b *proc.Broker) {
		t.Helper()
		testkit.Eventually(t, "the file is taken over", func() bool { return firstUsersTaken(b) })
		for _, user := range []string{"root", "ann"} {
			cl := e2ekit.Client(t, b.Addr, e2ekit.SCRAMCredentials(user))
			testkit.Eventually(t, user+" logs in", func() bool { return cl.Ping(e2ekit.Within(t)) == nil })
		}
		if strings.Contains(b.Log(), "-secret") {
			t.Error("a password is in the log")
		}
	}
	for _, b := range c.Brokers {
		admits(b)
	}
	b := c.Broker(2)
	e2ekit.Create(t, e2ekit.Client(t, b.Addr, e2ekit.SCRAMCredentials("root")), "t", 1)
	_, err := kadm.NewClient(e2ekit.Client(t, b.Addr, e2ekit.SCRAMCredentials("ann"))).CreateTopic(e2ekit.Within(t), 1, 1, nil, "u")
	if !errors.Is(err, kerr.TopicAuthorizationFailed) {
		t.Errorf("a user of the file creates a topic: %v", err)
	}

	// Neither the variables nor the file change an existing password.
	b.Kill()
	addFirstUser(t, b.Data, "ann", "other")
	if err := os.WriteFile(secret, []byte("other"), 0o600); err != nil {
		t.Fatal(err)
	}
	b.Start()
	admits(b)
}

// securedKafka returns a log directory of Apache Kafka 4.4. The tests of internal/node/kafkaimport/kraft list its contents.
func securedKafka(t *testing.T) string {
	logs := e2ekit.Unpack(t, "../../../internal/node/kafkaimport/kraft/testdata/logdir.tgz")
	if err := os.CopyFS(filepath.Join(logs, "__cluster_metadata-0"),
		os.DirFS("../../../internal/node/kafkaimport/kraft/testdata/metadata")); err != nil {
		t.Fatal(err)
	}
	return logs
}

func TestImportAdoptsKafkaMetadata(t *testing.T) {
	testkit.SlowParallel(t)
	for _, way := range []string{"in place", "metadata.log.dir", "storage import"} {
		t.Run(way, func(t *testing.T) {
			logs, data := securedKafka(t), t.TempDir()
			settings := append(slices.Clone(scramAndACLs), "super.users=User:admin", "log.retention.ms=-1")
			var err error
			switch way {
			case "metadata.log.dir":
				apart := t.TempDir()
				err = os.Rename(filepath.Join(logs, "__cluster_metadata-0"), filepath.Join(apart, "__cluster_metadata-0"))
				settings = append(settings, "log.dirs="+logs, "metadata.log.dir="+apart)
			case "storage import":
				err = exec.Command(proc.Binary(t), "storage", "import", "--data", data, logs).Run()
			default:
				settings = append(settings, "log.dirs="+logs)
			}
			if err != nil {
				t.Fatal(err)
			}
			b := proc.New(t, proc.Options{Data: data, Settings: settings, Flags: []string{"--import"}})
			b.Start()
			requireKafkaMetadata(t, b.Addr)

			// The import happens once: a restart with the flag does not bring back a deleted user.
			admin := kadm.NewClient(e2ekit.Client(t, b.Addr, e2ekit.SCRAMCredentials("admin")))
			r, err := admin.AlterUserSCRAMs(e2ekit.Within(t), []kadm.DeleteSCRAM{{User: "bob", Mechanism: kadm.ScramSha512}}, nil)
			if err != nil || r.Error() != nil {
				t.Fatal(r, err)
			}
			b.Kill()
			b.Start()
			requireKafkaMetadata(t, b.Addr)
			if err := e2ekit.Client(t, b.Addr, e2ekit.SCRAMCredentials("bob")).Ping(e2ekit.Within(t)); !errors.Is(err, kerr.SaslAuthenticationFailed) {
				t.Errorf("the deleted user logs in: %v", err)
			}
		})
	}
}

func requireKafkaMetadata(t *testing.T, addr string) {
	t.Helper()
	alice, admin := e2ekit.Client(t, addr, e2ekit.SCRAMCredentials("alice")), e2ekit.Client(t, addr, e2ekit.SCRAMCredentials("admin"))
	e2ekit.Produce(t, alice, "orders", 0, 1, 20)
	if err := alice.ProduceSync(e2ekit.Within(t), &kgo.Record{Topic: "_schemas"}).FirstErr(); !errors.Is(err, kerr.TopicAuthorizationFailed) {
		t.Errorf("alice writes outside her prefix: %v", err)
	}
	if quotas, err := kadm.NewClient(admin).DescribeClientQuotas(e2ekit.Within(t), false, nil); err != nil || len(quotas) != 3 {
		t.Errorf("quotas %v, %v", quotas, err)
	}
	for want, resource := range map[string]kmsg.DescribeConfigsRequestResource{
		"compact": {ResourceType: 2, ResourceName: "_schemas", ConfigNames: []string{"cleanup.policy"}}, // Kafka had not cleaned it yet
		"2000000": {ResourceType: 2, ResourceName: "orders", ConfigNames: []string{"max.message.bytes"}},
		"50000":   {ResourceType: 32, ResourceName: "billing", ConfigNames: []string{"consumer.session.timeout.ms"}},
	} {
		r, err := (&kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{resource}}).RequestWith(e2ekit.Within(t), admin)
		if err != nil || *r.Resources[0].Configs[0].Value != want {
			t.Errorf("%s of %s is not %s: %v", resource.ConfigNames, resource.ResourceName, want, err)
		}
	}
}

func TestImportOfCorruptMetadataFailsOnlyWithAnAuthorizer(t *testing.T) {
	t.Parallel()
	logs := securedKafka(t)
	snapshot := filepath.Join(logs, "__cluster_metadata-0", "00000000000000000086-0000000001.checkpoint")
	if err := os.Truncate(snapshot, 1000); err != nil {
		t.Fatal(err)
	}
	o := proc.Options{Data: t.TempDir(), Settings: append([]string{"log.dirs=" + logs}, scramAndACLs...), Flags: []string{"--import"}}
	e2ekit.RequireText(t, proc.New(t, o).ExpectStartFailure(), snapshot, "incomplete")
	o.Settings = o.Settings[:1]
	b := proc.New(t, o)
	b.Start()
	e2ekit.RequireText(t, b.Log(), "unusable", "are not imported")
	e2ekit.Produce(t, e2ekit.Client(t, b.Addr), "orders", 0, 1, 20)
}

func TestImportAfterLostMetadataIgnoresKafkasOutdatedLog(t *testing.T) {
	t.Parallel()
	logs := securedKafka(t)
	for _, want := range []int{3, 0} {
		b := proc.New(t, proc.Options{Settings: []string{"log.dirs=" + logs}, Flags: []string{"--import"}})
		b.Start()
		if users, err := kadm.NewClient(e2ekit.Client(t, b.Addr)).DescribeUserSCRAMs(e2ekit.Within(t)); err != nil || len(users) != want {
			t.Errorf("%d users, want %d: %v", len(users), want, err)
		}
		b.Stop()
	}
}

// A schema registry creates its compacted topic, checks the policy, elects a leader in a group, writes and reads back.
func TestACLsForAnExternalSchemaRegistry(t *testing.T) {
	t.Parallel()
	b := proc.New(t, proc.Options{
		Settings: append([]string{"group.initial.rebalance.delay.ms=0", "offsets.topic.num.partitions=1"}, scramAndACLs...),
		Env: []string{
			"KARST_ADMIN_USER=root", "KARST_ADMIN_PASSWORD=root-secret",
			"KAFKA_CLIENT_USERS=registry", "KAFKA_CLIENT_PASSWORDS=registry-secret",
		},
	})
	b.Start()
	for _, builder := range []*kadm.ACLBuilder{
		kadm.NewACLs().Topics("_schemas").Operations(kadm.OpCreate, kadm.OpRead, kadm.OpWrite, kadm.OpDescribeConfigs),
		kadm.NewACLs().Groups("schema-registry").Operations(kadm.OpRead),
	} {
		builder.Allow("User:registry").ResourcePatternType(kadm.ACLPatternLiteral)
		if _, err := kadm.NewClient(e2ekit.Client(t, b.Addr, e2ekit.SCRAMCredentials("root"))).CreateACLs(e2ekit.Within(t), builder); err != nil {
			t.Fatal(err)
		}
	}
	registry := e2ekit.Client(t, b.Addr, e2ekit.SCRAMCredentials("registry"))
	e2ekit.Create(t, registry, "_schemas", 1, "cleanup.policy", "compact")
	if r, err := kadm.NewClient(registry).DescribeTopicConfigs(e2ekit.Within(t), "_schemas"); err != nil || r[0].Err != nil {
		t.Fatal(r, err)
	}
	if err := registry.ProduceSync(e2ekit.Within(t), &kgo.Record{Topic: "_schemas", Key: []byte("orders-value")}).FirstErr(); err != nil {
		t.Fatal(err)
	}
	member := e2ekit.Client(t, b.Addr, e2ekit.SCRAMCredentials("registry"), kgo.ConsumerGroup("schema-registry"), kgo.ConsumeTopics("_schemas"))
	if fetches := member.PollFetches(e2ekit.Within(t)); fetches.NumRecords() != 1 {
		t.Errorf("read %d records: %v", fetches.NumRecords(), fetches.Err())
	}
}

// Applications use these variables for their own admin clients.
func TestKafkaAdminVariablesCreateNoUser(t *testing.T) {
	t.Parallel()
	b := proc.New(t, proc.Options{Env: []string{"KAFKA_ADMIN_USER=a", "KAFKA_ADMIN_PASSWORD=b", "KAFKA_CLIENT_USERS=c"}})
	b.Start()
	if users, err := kadm.NewClient(e2ekit.Client(t, b.Addr)).DescribeUserSCRAMs(e2ekit.Within(t)); err != nil || len(users) > 0 {
		t.Errorf("users %v, %v", users, err)
	}
}
