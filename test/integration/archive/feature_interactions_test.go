package archive_test

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/archiveops"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/testcluster"
)

// operator returns the client that kctl uses.
func (s *testCluster) operator() *archiveops.Client {
	return &archiveops.Client{
		Kafka: s.Client, Admin: s.Admin, Timeout: testcluster.RequestTimeout, Now: time.Now, Warn: s.T.Logf,
	}
}

// startWithAuth starts a broker that requires authentication. The cluster's client is the super
// user.
func startWithAuth(t *testing.T, where map[string]string, pairs ...string) *testCluster {
	s := startClusterOn(t, where, 1, restorable(testcluster.WithSettings(append(pairs,
		"listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT", "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256",
		"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"karst.admin.user=root", "karst.admin.password=root-secret", "delegation.token.secret.key=key",
		"karst.client.users=ann", "karst.client.passwords=ann-secret")...))...)
	s.Client = s.clientOf("root")
	s.Admin = kadm.NewClient(s.Client)
	return s
}

func (s *testCluster) clientOf(user string) *kgo.Client {
	return s.NewClient(kgo.SASL(plain.Auth{User: user, Pass: user + "-secret"}.AsMechanism()))
}

func TestRestoredTokenAuthenticatesAndEveryChangeIsAudited(t *testing.T) {
	testkit.SlowParallel(t)
	old := startWithAuth(t, directory(t))
	old.CreateTopic("t", 1)
	old.createCompleteBackup()
	token, err := old.Admin.CreateDelegationToken(old.Ctx(), kadm.CreateDelegationToken{})
	old.Must(err)
	savedBackup := old.createCompleteBackup()
	old.loseCluster()

	audit := filepath.Join(t.TempDir(), "audit.log")
	s := startWithAuth(t, old.where, "karst.audit.log="+audit)
	s.restore(kctlmsg.RestoreRequest{TakeOver: true})
	holder := scram.Auth{User: token.TokenID, Pass: base64.StdEncoding.EncodeToString(token.HMAC), IsToken: true}
	c := s.NewClient(kgo.SASL(holder.AsSha256Mechanism()))
	s.Must(c.ProduceSync(s.Ctx(), &kgo.Record{Topic: "t"}).FirstErr())

	// The audit log records the authorization decision, whether or not the request then succeeds.
	for user, allowed := range map[string]bool{"root": true, "ann": false} {
		b, ctx := s.clientOf(user).SeedBrokers()[0], s.Ctx()
		_, _ = kctlmsg.CreateBackup.Call(ctx, b, kctlmsg.CreateBackupRequest{Ticket: "ticket"})
		_, _ = kctlmsg.DeleteBackup.Call(ctx, b, kctlmsg.DeleteBackupRequest{Backup: savedBackup.Name})
		_, _ = kctlmsg.ClaimStore.Call(ctx, b, kctlmsg.ClaimStoreRequest{})
		_, _ = kctlmsg.StartRestore.Call(ctx, b, kctlmsg.RestoreRequest{Topic: "no-such-topic"})
		_, _ = kctlmsg.CancelRestore.Call(ctx, b, kctlmsg.CancelRestoreRequest{ID: "no-such-restore"})
		for request, detail := range map[string]string{
			"CreateBackup": "ticket", "DeleteBackup": savedBackup.Name, "ClaimStore": "",
			"StartRestore": "no-such-topic", "CancelRestore": "no-such-restore",
		} {
			who := fmt.Sprintf(`"allowed":%v,"principal":"User:%s"`, allowed, user)
			s.Eventually(func() error {
				text, err := os.ReadFile(audit)
				for line := range strings.Lines(string(text)) {
					if strings.Contains(line, who) && strings.Contains(line, request) && strings.Contains(line, detail) {
						return nil
					}
				}
				return fmt.Errorf("the audit log lacks %s of %s: %v\n%s", request, user, err, text)
			})
		}
	}
}

func TestSupportBundleHasNoObjectStoreSecrets(t *testing.T) {
	t.Parallel()
	key := strings.Repeat("5e", 32)
	s := startCluster(t, 1, restorable(testcluster.WithSettings("karst.store.key="+key))...)
	s.where["karst.store.key"] = key
	s.s3.SetFault(objstoretest.Fault{Err: objstore.ErrDenied})
	s.CreateTopic("t", 1, tiered)
	s.Produce("t", 0, "a")
	s.Eventually(func() error {
		status := fmt.Sprint(s.describe("t"))
		return testkit.ErrorUnless(strings.Contains(status, objstore.ErrDenied.Error()), "the status is %s", status)
	})

	c, bundle := s.operator(), &ops.DiagnosticsBundle{}
	cluster, err := c.SurveyCluster(s.Ctx())
	s.Must(err)
	snapshot, err := c.GatherHealthSnapshot(s.Ctx(), cluster, health.Checks())
	s.Must(err)
	c.AddClusterToBundle(s.Ctx(), bundle, snapshot)
	var packed bytes.Buffer
	s.Must(bundle.Write(&packed, time.Now()))
	r, err := gzip.NewReader(&packed)
	s.Must(err)
	text, err := io.ReadAll(r)
	s.Must(err)
	for _, name := range []string{"karst.store.key", "karst.store.access.key", "karst.store.secret.key"} {
		if !bytes.Contains(text, []byte(name)) || bytes.Contains(text, []byte(s.where[name])) {
			t.Errorf("the bundle lacks the name %s, or has its value:\n%s", name, text)
		}
	}
}

func TestRestoreFromAReadOnlyStore(t *testing.T) {
	t.Parallel()
	old := startCluster(t, 1, restorable()...)
	old.CreateTopic("t", 1)
	old.fill("t", 0, 0, 30)
	old.createCompleteBackup()
	old.loseCluster()
	old.s3.SetFault(objstoretest.Fault{Err: objstore.ErrDenied}, objstore.OpPut, objstore.OpDelete)

	from := old.where["karst.store"]
	delete(old.where, "karst.store")
	var opts []testcluster.Option
	for name, value := range old.where {
		opts = append(opts, testcluster.WithSettings(name+"="+value))
	}
	s := startClusterOn(t, nil, 1, opts...)
	s.restore(kctlmsg.RestoreRequest{From: from})
	s.checkFilled("t", 0, 0, 30)

	plan, err := s.startRestore(kctlmsg.RestoreRequest{From: from, Topic: "t", As: "u", DryRun: true})
	s.Must(errors.Join(err, s.operator().CheckDiskSpace(s.Ctx(), plan.Topics)))
	s.AlterConfigs("", "karst.disk.reserve=1024TiB")
	s.Eventually(func() error {
		err := s.operator().CheckDiskSpace(s.Ctx(), plan.Topics)
		return testkit.ErrorUnless(strings.Contains(fmt.Sprint(err), "on broker 1, but only 0 B"), "without room: %v", err)
	})
}

func TestReadOnlyDirectoryIsVerifiedAndRestored(t *testing.T) {
	testkit.SlowParallel(t)
	root := t.TempDir()
	old := startClusterOn(t, testcluster.ParseSettings("karst.store=file://"+root), 1, restorable()...)
	old.CreateTopic("t", 1)
	old.fill("t", 0, 0, 30)
	old.createCompleteBackup()
	old.loseCluster()
	old.Must(os.RemoveAll(filepath.Join(root, ".tmp")))
	chmod := func(mode fs.FileMode) {
		old.Must(filepath.WalkDir(root, func(path string, _ fs.DirEntry, err error) error {
			return errors.Join(err, os.Chmod(path, mode))
		}))
	}
	chmod(0o500)
	defer chmod(0o700)

	store, err := config.ParseObjectStore(old.where)
	old.Must(err)
	direct, err := archiveops.OpenDirectBackupReader(store, nil)
	old.Must(err)
	defer direct.Close()
	v, err := archiveops.VerifyBackup(old.Ctx(), direct, kctlmsg.VerifyBackupRequest{Deep: true}, func(archiveops.Progress) {})
	if err != nil || v.Objects == 0 || len(v.Problems) > 0 {
		t.Errorf("verified %+v, %v", v, err)
	}
	s := startClusterOn(t, nil, 1)
	s.restore(kctlmsg.RestoreRequest{From: store.URL})
	s.checkFilled("t", 0, 0, 30)
}

func TestExactRestoreOfATopicWhoseBackupBeganLater(t *testing.T) {
	t.Parallel()
	s := startClusterOn(t, directory(t), 1, restorable()...)
	s.CreateTopic("t", 1, "karst.backup=false")
	s.CreateTopic("other", 1)
	s.Produce("t", 0, "deleted", "a")
	s.dropBelow("t", 0, 1)
	at := s.createCompleteBackup().TimeMs
	s.AlterConfigs("t", "karst.backup=true")
	for i, value := range []string{"b", "c"} {
		r := &kgo.Record{Topic: "t", Value: []byte(value), Timestamp: time.UnixMilli(at + int64(i))}
		s.Must(s.Client.ProduceSync(s.Ctx(), r).FirstErr())
	}
	s.createCompleteBackup()
	s.restore(kctlmsg.RestoreRequest{Topic: "t", As: "u", AtMs: at, Exact: true})
	s.wantValues("u", "a", "b")
}

// Each batch is larger than the memory pool for uploads.
func TestTieringScrubbingAndRestoreUnderTheSmallestMemoryLimit(t *testing.T) {
	testkit.SlowParallel(t)
	const recordBytes = 5 << 19
	s := startClusterOn(t, directory(t), 1, restorable(testcluster.WithSettings("karst.memory.limit=128MiB",
		"karst.store.piece.bytes=67108864", "karst.store.block.bytes=1048576", "karst.scrub.interval.ms=1000",
		"karst.scrub.bytes.per.second=1000000000", "message.max.bytes=4000000"))...)
	s.CreateTopic("t", 1, tiered, keepsNone, "segment.bytes=4000000")
	c := s.NewClient(kgo.ProducerBatchMaxBytes(4_000_000))
	for i := range 3 {
		r := &kgo.Record{Topic: "t", Value: bytes.Repeat([]byte{byte(i)}, recordBytes)}
		s.Must(c.ProduceSync(s.Ctx(), r).FirstErr())
		if i == 0 {
			readCluster{testCluster: s}.keepFrom("t", 1)
		}
	}
	s.verifyBackup(s.createCompleteBackup().Name)
	s.Eventually(func() error { // a second round has begun
		scrubbed := s.Metric(0, "karst_storage_scrubbed_bytes_total", "")
		return testkit.ErrorUnless(scrubbed > 2*recordBytes, "nothing is scrubbed")
	})
	logs, err := kctlmsg.DescribeLogs.Call(s.Ctx(), s.Client.SeedBrokers()[0], kctlmsg.EmptyRequest{})
	s.Must(err)
	if len(logs.Logs) > 0 {
		t.Errorf("the scrubber has found %+v", logs.Logs)
	}
	s.restore(kctlmsg.RestoreRequest{Topic: "t", As: "u"})
	for i, r := range s.Records("u", 0, 3) {
		if bytes.Count(r.Value, []byte{byte(i)}) != recordBytes {
			t.Errorf("record %d differs", i)
		}
	}
}

// Like a busy Kafka Streams application, this one keeps producing, and deletes records whenever a
// data object is uploaded.
func TestFrequentDeleteRecordsDoesNotPreventCompleteBackups(t *testing.T) {
	t.Parallel()
	s := startCluster(t, 1, restorable(testcluster.WithSettings("karst.store.upload.interval.ms=3600000"))...)
	s.CreateTopic("repartition", 1, "retention.ms=-1")
	s.Produce("repartition", 0, "first")
	var purging sync.WaitGroup
	ctx, app := s.Ctx(), s.NewClient() // the cluster's client waits for the backup
	s.s3.SetFaultFunc(func(q objstoretest.Request) (none objstoretest.Fault) {
		if q.Op != objstore.OpPut || !strings.HasSuffix(q.Name, ".piece") {
			return none
		}
		purging.Go(func() {
			r := &kgo.Record{Topic: "repartition"}
			err := app.ProduceSync(ctx, r).FirstErr()
			var below kadm.Offsets
			below.AddOffset(r.Topic, 0, r.Offset, -1)
			deleted, deleteErr := kadm.NewClient(app).DeleteRecords(ctx, below)
			if err := errors.Join(err, deleteErr, deleted.Error()); err != nil {
				t.Error(err)
			}
		})
		return objstoretest.Fault{Delay: 100 * time.Millisecond} // for the request to arrive
	})
	savedBackup := s.createCompleteBackup()
	s.s3.SetFaultFunc(nil)
	purging.Wait()
	if records, _ := s.openBackup(savedBackup.Name).committed("repartition", 0); len(records) == 0 {
		t.Error("the backup has no record")
	}
	if s.offset("repartition", 0, logStart) == 0 {
		t.Error("nothing was deleted")
	}
}
