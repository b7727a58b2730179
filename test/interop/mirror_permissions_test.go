package interop

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

// permission is an operation on a topic, a group or the cluster.
type permission struct {
	on string
	op kadm.ACLOperation
}

// mirrorPermissions are those that docs/mirror.md lists.
var mirrorPermissions = []permission{
	{"topic", kadm.OpRead},
	{"topic", kadm.OpDescribe},
	{"topic", kadm.OpDescribeConfigs},
	{"topic", kadm.OpAlterConfigs},
	{"topic", kadm.OpWrite},
	{"group", kadm.OpDescribe},
	{"group", kadm.OpDescribeConfigs},
	{"group", kadm.OpRead},
	{"cluster", kadm.OpDescribe},
	{"cluster", kadm.OpDescribeConfigs},
	{"cluster", kadm.OpIdempotentWrite},
}

// permissionCase is a user who is missing one permission. The user, its topic, its group and its
// mirror have the same name.
type permissionCase struct {
	name     string
	missing  permission
	preview  string // expected in the preview; "": the migration is missing no permission
	migrates bool   // whether the migration completes nevertheless
}

// Each permission is removed in turn. Either the preview reports it, or the migration completes.
func TestMirrorWithEachPermissionMissing(t *testing.T) {
	t.Parallel()
	cases := []permissionCase{
		{"all", permission{}, "", true},
		{"topic-read", permission{"topic", kadm.OpRead}, "needs Read on the source topic", false},
		{"topic-describe", permission{"topic", kadm.OpDescribe}, "needs Describe", false},
		{"topic-configs", permission{"topic", kadm.OpDescribeConfigs}, "needs DescribeConfigs on the source topic", false},
		{"topic-alter", permission{"topic", kadm.OpAlterConfigs}, "needs AlterConfigs", false},
		{"topic-write", permission{"topic", kadm.OpWrite}, "", true},
		{"group-describe", permission{"group", kadm.OpDescribe}, "grant Describe on the group in", false},
		{"group-configs", permission{"group", kadm.OpDescribeConfigs}, "DescribeConfigs on those groups", false},
		{"group-read", permission{"group", kadm.OpRead}, "", true},
		{"cluster-describe", permission{"cluster", kadm.OpDescribe}, "Describe on the source cluster", true},
		{"cluster-configs", permission{"cluster", kadm.OpDescribeConfigs}, "DescribeConfigs on the source cluster", true},
		{"cluster-idempotent", permission{"cluster", kadm.OpIdempotentWrite}, "", true},
	}
	k := newRealKafka(t, kafka4)
	k.start()
	source := kadm.NewClient(k.client(k.plain))
	key := "karst.mirror.key=" + rand.Text() + rand.Text()
	karst := serve(t, "--set", key, "--set", "offsets.topic.num.partitions=1").Addr
	run(t, nil, kctl(t), "cluster", "health", "--wait", "--timeout", "60s", "-b", karst)
	for _, c := range cases {
		c.prepare(k, source)
	}
	var all sync.WaitGroup // the cutovers mostly wait
	defer all.Wait()
	for _, c := range cases {
		all.Go(func() { t.Run(c.name, func(t *testing.T) { c.migrate(t, k, karst) }) })
	}
}

// prepare creates a topic with three records, a group that has read two, and the user.
func (c permissionCase) prepare(k *realKafka, source *kadm.Client) {
	_, err := source.CreateTopic(k.within(), 1, 1, nil, c.name)
	k.must(err)
	records := []*kgo.Record{kgo.StringRecord("a"), kgo.StringRecord("b"), kgo.StringRecord("c")}
	k.must(k.client(k.plain, kgo.DefaultProduceTopic(c.name)).ProduceSync(k.within(), records...).FirstErr())
	var offsets kadm.Offsets
	offsets.AddOffset(c.name, 0, 2, -1)
	retryUntilDone(k.t, "the commit", func(ctx context.Context) error {
		return source.CommitAllOffsets(ctx, c.name, offsets)
	})
	for _, p := range mirrorPermissions {
		acls := literalACLs().Operations(p.op)
		switch p.on {
		case "topic":
			acls.Topics(c.name)
		case "group":
			acls.Groups(c.name)
		default:
			acls.Clusters()
		}
		if p == c.missing { // other permissions imply Describe and DescribeConfigs, so it takes a Deny
			acls.Deny("User:" + c.name)
		} else {
			acls.Allow("User:" + c.name)
		}
		created, err := source.CreateACLs(k.within(), acls)
		k.must(err)
		k.must(created[0].Err)
	}
	user := kadm.UpsertSCRAM{User: c.name, Mechanism: kadm.ScramSha256, Iterations: 4096, Password: "secret"}
	altered, err := source.AlterUserSCRAMs(k.within(), nil, []kadm.UpsertSCRAM{user})
	k.must(errors.Join(err, altered.Error()))
	// The broker applies its metadata in order, so it has the ACLs once it has the user.
	retryUntilDone(k.t, "the login works", func(ctx context.Context) error {
		cl := k.client(k.sasl, kgo.SASL(scram.Auth{User: c.name, Pass: "secret"}.AsSha256Mechanism()))
		defer cl.Close()
		return cl.Ping(ctx)
	})
	k.write(c.file(k), fmt.Sprintf("bootstrap.servers=%s\nsecurity.protocol=SASL_PLAINTEXT\n"+
		"sasl.mechanism=SCRAM-SHA-256\n"+
		"sasl.username=%s\nsasl.password=secret\ntopics.include=%[2]s\ngroups.include=%[2]s\n", k.sasl, c.name))
}

func (c permissionCase) file(k *realKafka) string {
	return filepath.Join(filepath.Dir(k.config), c.name+".properties")
}

func (c permissionCase) migrate(t *testing.T, k *realKafka, karst string) {
	mirror := func(command string, args ...string) (string, error) {
		args = append([]string{"mirror", command, c.name, "-b", karst, "--timeout", "2m"}, args...)
		out, err := exec.CommandContext(t.Context(), kctl(t), args...).CombinedOutput()
		if err != nil {
			err = fmt.Errorf("kctl mirror %s: %w\n%s", command, err, out)
		}
		return string(out), err
	}
	// The brokers give the source a few seconds to respond, which a busy JVM may exceed.
	retryUntilDone(t, "the preview names what is missing, and nothing else", func(context.Context) error {
		out, err := mirror("create", "--mirror-config", c.file(k), "--dry-run")
		missing := slices.DeleteFunc(lines(out), func(line string) bool {
			return !strings.HasPrefix(line, "missing-right:") &&
				(!strings.HasPrefix(line, "missing:") || !strings.Contains(line, "grant Describe"))
		})
		named := slices.ContainsFunc(missing, func(line string) bool { return strings.Contains(line, c.preview) })
		if c.preview != "" && !named || c.preview == "" && len(missing) > 0 || c.migrates && err != nil {
			return errors.Join(fmt.Errorf("it says:\n%s", out), err)
		}
		return nil
	})
	if !c.migrates {
		return
	}
	retryUntilDone(t, "create", func(context.Context) error {
		_, err := mirror("create", "--mirror-config", c.file(k))
		return err
	})
	if _, err := mirror("cutover", "--freeze"); err != nil {
		t.Fatal(err)
	}
	got := run(t, nil, kctl(t), "consume", c.name, "-s", "start", "--exit", "-o", "value", "-b", karst)
	if got != "a\nb\nc\n" {
		t.Errorf("the copy has the records %q", got)
	}
	cl := orPanic(kgo.NewClient(kgo.SeedBrokers(karst)))
	defer cl.Close()
	offsets, err := kadm.NewClient(cl).FetchOffsets(t.Context(), c.name)
	if o, _ := offsets.Lookup(c.name, 0); o.At != 2 {
		t.Errorf("the group has the offset %d here: %v", o.At, err)
	}
}
