package archive_test

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest/s3test"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/testcluster"
)

// storeCheck returns the steps of the first broker's check that did not succeed.
func (s *testCluster) storeCheck() string {
	s.T.Helper()
	a, err := kctlmsg.CheckObjectStore.Call(s.Ctx(), s.Client.SeedBrokers()[0], kctlmsg.EmptyRequest{})
	s.Must(err)
	var failed []string
	for _, step := range a.Steps {
		switch {
		case step.Skipped:
			failed = append(failed, step.Operation+" is skipped")
		case step.Permission != "":
			failed = append(failed, step.Operation+" needs "+step.Permission)
		case step.Error != "":
			failed = append(failed, step.Operation+": "+step.Error)
		}
	}
	if len(a.Steps) != 6 {
		s.T.Fatalf("%+v", a)
	}
	return strings.Join(failed, "; ")
}

func TestStoreCheckReportsWhatIsMissing(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 1, testcluster.WithSettings("karst.store.timeout.ms=1000"))
	s.CreateTopic("clicks", 1, tiered)
	s.Produce("clicks", 0, "a")
	s.awaitArchived("clicks", 0, 1)
	wantReported := func(want string) {
		t.Helper()
		s.Eventually(func() error { // on a busy machine, any request may take a second
			if got := s.storeCheck(); !strings.HasPrefix(got, want) || want == "" && got != "" {
				return fmt.Errorf("the check says %q, want %q", got, want)
			}
			return nil
		})
	}
	wantReported("")
	for op, want := range map[objstore.Op]string{
		objstore.OpPut: "put needs s3:PutObject; get is skipped", objstore.OpList: "list needs s3:ListBucket",
		objstore.OpGet: "get needs s3:GetObject", objstore.OpDelete: "delete needs s3:DeleteObject",
	} {
		s.s3.SetFault(objstoretest.Fault{Err: objstore.ErrDenied}, op)
		wantReported(want)
	}
	s.s3.SetFault(objstoretest.Fault{Hold: make(chan struct{})})
	if got := s.storeCheck(); !strings.Contains(got, "did not respond within 1s; get is skipped") {
		t.Errorf("with a silent store, the check says %q", got)
	}
	s.s3.SetFaultFunc(nil)
	wantReported("")
	if left := s.list(objstore.AccessCheckDir); len(left) > 0 {
		t.Errorf("the checks have left %v", left)
	}
	s.Must(s.store.Delete(s.Ctx(), append(s.list("topics/"), "owner")...)) // as in a directory that is not shared
	wantReported("owner: the object store has no record of which cluster owns it")
}

func TestStoreSettingsAreRejectedOverTheWire(t *testing.T) {
	t.Parallel()
	with, without := startClusterOn(t, directory(t), 1), startClusterOn(t, nil, 1)
	with.CreateTopic("clicks", 1, tiered)
	without.CreateTopic("clicks", 1)
	for _, c := range []struct {
		s                    *testCluster
		topic, setting, want string
	}{
		{without, "clicks", tiered, "Tiered Storage functionality is disabled"},
		{without, "clicks", "karst.backup=true", "requires an object store"},
		{without, "", "karst.backup=true", "requires an object store"},
		{with, "clicks", "remote.storage.enable=false", "It is invalid to disable remote storage"},
		{with, "clicks", "cleanup.policy=compact", "only supports topics with cleanup.policy=delete"},
		{with, "", "log.local.retention.ms=8d", "must not be more than retention.ms"},
	} {
		name, value, _ := strings.Cut(c.setting, "=")
		change := []kadm.AlterConfig{{Name: name, Value: &value}}
		var results kadm.AlterConfigsResponses
		var err error
		if c.topic == "" {
			results, err = c.s.Admin.AlterBrokerConfigs(c.s.Ctx(), change)
		} else {
			results, err = c.s.Admin.AlterTopicConfigs(c.s.Ctx(), change, c.topic)
		}
		c.s.Must(err)
		if !strings.Contains(results[0].ErrMessage, c.want) {
			t.Errorf("%s: %+v; want %s", c.setting, results[0], c.want)
		}
	}
	with.AlterConfigs("clicks", "remote.storage.enable=false", "remote.log.delete.on.disable=true")
}

func TestTieredTopicsInheritBrokerDefaults(t *testing.T) {
	testkit.SlowParallel(t)
	s := startClusterOn(t, directory(t), 1)
	s.AlterConfigs("", "log.remote.copy.lag.ms=1h", "log.remote.copy.lag.bytes=1MiB")
	s.CreateTopic("delayed", 1, tiered, "segment.ms=1")
	s.fill("delayed", 0, 0, 50)
	for topic, own := range map[string]string{"prompt": "remote.copy.lag.bytes=0", "soon": "remote.copy.lag.ms=1"} {
		s.CreateTopic(topic, 1, tiered, own, "local.retention.bytes=1GiB")
		s.fill(topic, 0, 0, 50)
		s.awaitArchived(topic, 0, 50)
	}
	if got := s.offset("delayed", 0, lastArchived); got != -1 {
		t.Errorf("offset %d is uploaded before its time", got)
	}
	s.AlterConfigs("", "log.remote.copy.lag.bytes=0", "log.local.retention.bytes=0")
	s.fill("delayed", 0, 50, 51) // in a new segment
	s.awaitTiered("delayed", 0, 50)
	s.AlterConfigs("", "log.local.retention.ms=1", "log.remote.copy.lag.ms=0")
	s.awaitTiered("prompt", 0, 50)
	s.checkFilled("delayed", 0, 0, 50)
}

func TestBackupIntervalAndRetentionChangeAtRunTime(t *testing.T) {
	testkit.SlowParallel(t)
	s := startClusterOn(t, directory(t), 1)
	s.CreateTopic("orders", 1, "karst.backup=true")
	s.Produce("orders", 0, "a")
	s.AlterConfigs("", "karst.backup.interval.ms=200", "karst.backup.retention.ms=3h")
	s.Eventually(func() error {
		a, err := kctlmsg.ListBackups.Call(s.Ctx(), s.Client.SeedBrokers()[0], kctlmsg.ListBackupsRequest{})
		s.Must(err)
		if len(a.Backups) < 2 {
			return fmt.Errorf("the backups are %+v", a)
		}
		p := a.Backups[len(a.Backups)-1] // its retention counts from the end of its uploads
		lasts := time.Duration(p.ExpiresMs-p.TimeMs) * time.Millisecond
		if lasts.Round(2*testcluster.RequestTimeout) != 3*time.Hour {
			return fmt.Errorf("the last backup is %+v", p)
		}
		return nil
	})
}

func TestStoreConfiguredByPluginSettingsSurvivesARestart(t *testing.T) {
	testkit.SlowParallel(t)
	server, dir := s3test.Start(t), testcluster.OnDisk(t.TempDir())
	start := func() *testCluster {
		opts := []testcluster.Option{dir, testcluster.WithSettings("remote.log.storage.system.enable=true")}
		for name, value := range testcluster.ParseSettings(
			"storage.s3.bucket.name="+s3test.Bucket, "key.prefix=karst/", "storage.s3.endpoint.url="+server.Endpoint,
			"storage.s3.region=us-east-1", "storage.aws.access.key.id=a", "storage.aws.secret.access.key=s",
		) {
			opts = append(opts, testcluster.WithSettings("rsm.config."+name+"="+value))
		}
		return startClusterOn(t, nil, 1, opts...)
	}
	s := start()
	s.CreateTopic("clicks", 1, tiered, keepsNone)
	s.fill("clicks", 0, 0, 50)
	s.awaitTiered("clicks", 0, 50)
	s.Brokers[0].Stop()
	start().checkFilled("clicks", 0, 0, 50)
}

// takeOverAll takes the store over, and waits until it is done.
func (s *testCluster) takeOverAll() error {
	s.T.Helper()
	q := kctlmsg.RestoreRequest{ID: "layouts", TakeOver: true, OwnerIsGone: true}
	if _, err := callController(s, kctlmsg.StartRestore, q); err != nil {
		return err
	}
	s.Eventually(func() error {
		if r := s.describe("")[0].Restore; r == nil || r.State != kctlmsg.RestoreDone {
			return fmt.Errorf("the restore is %+v", r)
		}
		return nil
	})
	return nil
}

// verifyAll returns the problems that a deep verification of the newest backup finds.
func (s *testCluster) verifyAll() (problems string) {
	s.T.Helper()
	for q := (kctlmsg.VerifyBackupRequest{Deep: true}); ; {
		a, err := kctlmsg.VerifyBackup.Call(s.Ctx(), s.Client.SeedBrokers()[0], q)
		s.Must(err)
		if a.Code != 0 {
			return a.Reason
		}
		for _, p := range a.Problems {
			problems += p.Text
		}
		q.Backup, q.Next = a.Backup.Name, a.Next
		if a.Next == "" {
			return problems
		}
	}
}

// The files are copied as a tool would copy them, without a key and with a leftover upload.
func TestDirectoryCopiedIntoABucketCanBeRestored(t *testing.T) {
	testkit.SlowParallel(t)
	key, root := strings.Repeat("01", 32), t.TempDir()
	old := startClusterOn(t, testcluster.ParseSettings("karst.store=file://"+root, "karst.store.key="+key, "karst.backup=true"), 1)
	old.awaitOwner()
	old.CreateTopic("orders", 1)
	old.CreateTopic("clicks", 1, tiered, keepsNone)
	old.fill("orders", 0, 0, 50)
	old.fill("clicks", 0, 0, 50)
	old.awaitTiered("clicks", 0, 50)
	old.createCompleteBackup()
	old.Brokers[0].Stop()

	server, files := s3test.StartSeaweedFSOrFake(t), map[string][]byte{".tmp/leftover": []byte("half")}
	old.Must(fs.WalkDir(os.DirFS(root), ".", func(name string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			files[name], err = os.ReadFile(filepath.Join(root, name))
		}
		if strings.Contains(string(files[name]), valueAt(7)) || strings.Contains(string(files[name]), "orders") {
			t.Errorf("%s is readable", name)
		}
		return err
	}))
	for name, content := range files {
		server.SetRawObject(name, content)
	}
	startWithKey := func(key string) *testCluster {
		where := server.BrokerSettings()
		where["karst.store.key"] = key
		return startClusterOn(t, where, 1)
	}
	for key, want := range map[string]error{"": objstore.ErrNoEncryptionKey, strings.Repeat("02", 32): objstore.ErrWrongEncryptionKey} {
		s := startWithKey(key)
		if err := s.takeOverAll(); !strings.Contains(fmt.Sprint(err), want.Error()) {
			t.Errorf("a restore: %v; want %v", err, want)
		}
		if got := s.verifyAll(); !strings.Contains(got, want.Error()) {
			t.Errorf("verify: %s; want %v", got, want)
		}
		s.Brokers[0].Stop()
	}

	s := startWithKey(key)
	flip := func() {
		for name, content := range files {
			if strings.HasSuffix(name, ".piece") {
				content[len(content)/2] ^= 1
				server.SetRawObject(name, content)
			}
		}
	}
	flip()
	if !strings.Contains(s.verifyAll(), ".piece: "+objstore.ErrCorrupt.Error()) {
		t.Errorf("with flipped bytes, verify says: %s", s.verifyAll())
	}
	flip()
	if s.verifyAll() != "" {
		t.Errorf("verify says: %s", s.verifyAll())
	}
	s.Must(s.takeOverAll())
	for _, topic := range []string{"orders", "clicks"} {
		s.Produce(topic, 0, "new")
		s.checkFilled(topic, 0, 0, 50)
		if got := s.Read(topic, 0, 51)[50]; !strings.HasSuffix(got, ":new") {
			t.Errorf("%s goes on with %s", topic, got)
		}
	}
}
