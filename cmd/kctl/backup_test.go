package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest/s3test"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

// withStore returns the options of brokers that back all topics up, on request only.
func withStore(settings map[string]string) []karsttest.Option {
	opts := withFastGroups(karsttest.Setting("karst.backup", "true"), karsttest.Setting("karst.backup.interval.ms", "0"),
		karsttest.Setting("remote.log.manager.task.interval.ms", "20"))
	for name, value := range settings {
		opts = append(opts, karsttest.Setting(name, value))
	}
	return opts
}

func inDirectory(dir string) map[string]string {
	return map[string]string{"karst.store": "file://" + dir}
}

// backUp creates a backup and returns its name.
func (w harness) backUp() string {
	w.Helper()
	return strings.TrimSpace(w.expect("backup create -o name", 0))
}

func (w harness) assertNoTopic(topic string) {
	w.Helper()
	if topics, err := w.adm.ListTopics(w.Context()); err != nil || topics.Has(topic) {
		w.Errorf("the topic %s exists (%v)", topic, err)
	}
}

func (w harness) assertRecordCount(topic string, want int) {
	w.Helper()
	if got := strings.Count(w.expect("consume "+topic+" -s start --exit -o value", 0), "\n"); got != want {
		w.Errorf("%s has %d records, want %d", topic, got, want)
	}
}

// `kctl` reports a restore as done only if the controller does, and clients can then write
// immediately.
func TestBackupCommandOutputMatchesClientView(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	dir := t.TempDir()
	c := karsttest.StartCluster(t, 3, withStore(inDirectory(dir))...)
	w := newHarness(t, c.Bootstrap()[0])
	w.expect("topic create orders -p 2 -r 3", 0)
	w.fill("orders", "early", 30, 20)
	w.commit("billing", "orders", 10, 5)
	first := w.backUp()
	between := time.Now()
	w.fill("orders", "late", 7)
	second := w.backUp()

	w.waitUntil("no broker is halted", func() bool {
		_, _, status := execute(t, "", w.argv("store status")...)
		return status == 0
	})
	for _, b := range c.Bootstrap() { // two of them are not the controller
		newHarness(t, b).expect("backup status", 0, `last good name +`+second, `last good +\d+m?s ago`)
	}
	w.expect("backup list", 0, `(?s)`+first+` .* complete .*`+second+` .* complete `)
	w.expect("backup verify --all --deep", 0, `(?s)intact.*intact`)
	w.awaitOutput("topic describe orders", "to upload 0 B")
	w.expect("topic describe orders --partitions", 0,
		`backed up: local \d.*, archived [1-9].*, to upload 0 B`, `LOCAL START`)
	w.expect("store status", 0, `orders +false +true +\S+ \S*B +[1-9]\S* \S*B +0 B`)
	w.expect("store check", 0, `3 brokers can use file://`)
	w.expect("store claim", 0, `unchanged`)
	w.expect("doctor --only backup-overdue", 0, `archived [1-9].*last good backup: \d+m?s ago`)

	restore := "backup restore --topic orders --at " + between.UTC().Format(time.RFC3339Nano)
	w.expect(restore, exit.Conflict, `--as`)
	w.expect(restore+" --as noon --dry-run", 0, first, `noon +2 +3 .* planned`)
	w.assertNoTopic("noon")
	w.expect(restore+" --as noon", 0, `noon .* done`)
	w.check(w.write("noon")) // without waiting
	w.assertRecordCount("noon", 30+20+1)
	w.expect("backup status --wait", 0, `topic noon from backup `+first+`: DONE`)
	w.expect("backup cancel --yes", exit.NotFound)
	w.expect("backup restore --topic nosuch", exit.NotFound)
	w.expect("backup restore --topic orders --as old --at 2001-01-01", exit.NotFound)
	w.expect("backup restore", exit.PreconditionFailed) // the cluster has topics

	w.expect("backup delete "+first, exit.Usage, `--yes`)
	w.expect("backup delete "+first+" --dry-run", 0)
	w.expect("backup delete "+first+" --yes", 0)
	w.expect("backup list", 0, `!`+first, second)
	w.expect("backup verify "+first, exit.NotFound)

	c.Broker(3).Stop()
	w.expect("store check", exit.Unhealthy, `3 .*failed .*not checked`, `failed on 1 of 3 brokers \(ids: 3\)`)
	c.Stop()
	w.expect("backup list --from file://"+dir, 0, second)
	w.expect("backup list --from file://"+dir+"/mistyped", exit.NotFound)
	w.expect("backup verify --deep --from file://"+dir, 0, second+` .* intact`)
}

// The leader of the backed-up topic waits for its archive. The leader of the tiered topic does not,
// and rejects only writes.
func TestClusterWhoseRestoreHasFailedIsUnhealthy(t *testing.T) {
	testkit.SlowParallel(t)
	for _, settings := range []string{"", " -c remote.storage.enable=true"} {
		dir := t.TempDir()
		old := karsttest.StartCluster(t, 1, withStore(inDirectory(dir))...)
		w := newHarness(t, old.Bootstrap()[0])
		w.expect("topic create orders"+settings, 0)
		for range 3 {
			w.fill("orders", "v", 2)
			w.backUp()
		}
		old.Broker(1).Stop()
		dataObjects, err := filepath.Glob(filepath.Join(dir, "topics", "*", "0", "*.piece"))
		if err != nil || len(dataObjects) != 3 {
			t.Fatal(dataObjects, err)
		}
		w.check(os.Remove(dataObjects[1]))

		w = startSingleBroker(t, withStore(inDirectory(dir))...)
		w.awaitStatus("backup status", exit.Unhealthy, "belongs to cluster") // taking over the store resolves this failure
		w.expect("backup restore --take-over --owner-is-gone --yes", exit.Failed, `may reject reads`)
		for _, line := range []string{"cluster health", "doctor"} {
			w.expect(line, exit.Unhealthy, `restore-unfinished`,
				`!broker -1`, `!(backup|upload|background)-(failing|overdue)`, `!kctl store check`)
		}
		w.expect("cluster health --wait --timeout 300ms", exit.Timeout)
		w.expect("backup restore --resume --partial", 0)
		w.expect("cluster health", 0)
		w.assertRecordCount("orders", 4)
	}
}

func TestRestoreOfCorruptBackupIsNeverReportedDone(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	dir := t.TempDir()
	w := startSingleBroker(t, append(withStore(inDirectory(dir)), karsttest.Topic("orders", 1))...)
	w.fill("orders", "v", 100)
	first := w.backUp()
	dataObjects, err := filepath.Glob(filepath.Join(dir, "topics", "*", "0", "*.piece"))
	if err != nil || len(dataObjects) != 1 {
		t.Fatal(dataObjects, err)
	}
	flip := func() {
		whole, err := os.ReadFile(dataObjects[0])
		w.check(err)
		whole[100] ^= 1
		w.check(os.WriteFile(dataObjects[0], whole, 0o600))
	}
	flip()
	named := filepath.Base(dataObjects[0])
	w.expect("backup verify", 0, `--deep`)
	w.expect("backup verify --deep --from file://"+dir, exit.Unhealthy, `damaged`, named)

	const restore = "backup restore --topic orders --as copy"
	w.expect(restore+" --dry-run", 0, `does not check for missing.*kctl backup verify `+first+` --deep`)
	w.expect(restore+" --dry-run -o json --from file://"+dir, 0, `"This plan .*`+first+` --deep --from file://`)
	w.expect(restore, exit.Failed, `has failed`, `!does not check for`, named, `!done`)
	w.expect("backup status", exit.Unhealthy, `FAILED`)
	w.expect("backup status --wait", exit.Failed)
	w.expect("cluster health", 0, `restore-unfinished`) // the clients of the other topics work
	w.expect("backup cancel --dry-run", 0, `copy +delete +planned`)
	w.expect("backup cancel --yes", 0, `copy +delete +done`)
	w.assertNoTopic("copy")
	w.expect("backup status --wait", exit.Failed, `cancelled`)

	w.expect(restore, exit.Failed)
	flip()
	w.expect(restore, 0, `was already started`, `copy .* done`)
	w.assertRecordCount("copy", 100)

	// Corruption that the cluster's own verification finds is repaired, in existing backups too.
	flip()
	w.expect("backup verify --deep", exit.Unhealthy, `damaged`, named)
	w.backUp()
	w.expect("backup verify --all --deep", 0, first+` .* intact`)
	w.expect("backup status", 0, `sample read +(now|.* ago)`)

	flip()
	w.expect("backup restore --topic orders --as rest", exit.Failed, "`kctl backup restore --resume --partial`")
	w.expect("backup restore --resume --partial -o json", 0, `"status": "done"`,
		`rest-0: offsets 0 to 99 could not be restored: .*`+named, `"first_offset": 0,\s+"last_offset": 99`)
	w.expect("backup status", 0, `DONE .*1 range of offsets lost`)
	w.check(w.write("rest"))
	w.expect("consume rest -s start --exit -o json", 0, `"offset": ?100\b`)
}

func TestMissingObjectStorePermissionIsReported(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	s3 := s3test.Start(t)
	w := startSingleBroker(t, append(withStore(s3.BrokerSettings()), karsttest.Setting("karst.store.upload.interval.ms", "20"))...)
	w.expect("topic create clicks -c remote.storage.enable=true -c local.retention.ms=1h", 0)
	w.fill("clicks", "v", 10)
	backupName, from := w.backUp(), " --from "+s3test.URL
	for name, value := range s3.BrokerSettings() {
		if name != "karst.store" {
			from += " --set " + name + "=" + value
		}
	}
	w.expect("backup list"+from, 0, backupName)

	s3.SetFault(objstoretest.Fault{Err: objstore.ErrDenied}, objstore.OpDelete)
	w.expect("store check", exit.Unhealthy, `put +ok`, `delete +denied .* s3:DeleteObject`, `grant s3:DeleteObject to`)
	s3.SetFault(objstoretest.Fault{Err: objstore.ErrDenied}, objstore.OpPut)
	w.fill("clicks", "v", 10)
	w.awaitOutput("topic describe clicks", "UPLOADS FAIL")
	w.expect("store status", 0, `warning: broker 1: topic clicks: `)
	var described struct {
		Archive struct {
			Tiered   bool
			LagBytes int64 `json:"lag_bytes"`
		}
	}
	w.check(json.Unmarshal([]byte(w.expect("topic describe clicks -o json", 0)), &described))
	if a := described.Archive; !a.Tiered || a.LagBytes <= 0 {
		t.Errorf("%+v", a)
	}
}

// An empty flag never widens a restore.
func TestBackupCommandsWithoutAStore(t *testing.T) {
	t.Parallel()
	w := startSingleBroker(t, karsttest.Topic("t", 1))
	for _, line := range []string{
		"backup status", "backup list", "backup create", "backup create --dry-run", "backup verify", "backup delete p --yes",
		"backup restore", "backup restore --take-over", "store status", "store check", "store claim",
	} {
		w.expect(line, exit.PreconditionFailed, `no object store`, `--store`)
	}
	w.expect("topic describe t -o json", 0, `"archive": null`)
	for line, want := range map[string]string{
		"backup restore --topic=":                         "--topic is empty",
		"backup restore --topic t --at=":                  "--at is empty",
		"backup restore orders":                           "too many arguments",
		"backup restore --as t":                           "--as requires --topic",
		"backup restore --owner-is-gone":                  "--owner-is-gone requires --take-over",
		"backup restore --exact":                          "--exact requires --at",
		"backup restore --at 0":                           "before 1970",
		"backup restore --at noon":                        "is not a time",
		"backup restore --at -1h --point p":               "cannot be used together",
		"backup restore --take-over --topic t":            "cannot be used together",
		"backup restore --from s3://key:hunter2@acme/old": "!hunter2",
		"backup list --from /mnt/karst":                   "file:///mnt/karst",
		"backup list --from=":                             "--from is empty",
		"backup list --set karst.store.region=x":          "require --from",
		"backup delete":                                   "missing backup name",
	} {
		w.expect(line, exit.Usage, want)
	}
}
