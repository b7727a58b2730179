package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/archive/objects"
	"github.com/karstlog/karst/archive/objects/objectstest"
	"github.com/karstlog/karst/archive/objects/objectstest/s3test"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

// withStore returns the options of brokers that back all topics up, on request only.
func withStore(settings map[string]string) []karsttest.Option {
	opts := quickGroups(karsttest.Setting("karst.backup", "true"), karsttest.Setting("karst.backup.interval.ms", "0"),
		karsttest.Setting("remote.log.manager.task.interval.ms", "20"))
	for name, value := range settings {
		opts = append(opts, karsttest.Setting(name, value))
	}
	return opts
}

func inDirectory(dir string) map[string]string {
	return map[string]string{"karst.store": "file://" + dir}
}

// backUp returns the name of a new point.
func (w witness) backUp() string {
	w.Helper()
	return strings.TrimSpace(w.says("backup create -o name", 0))
}

func (w witness) hasNoTopic(topic string) {
	w.Helper()
	if topics, err := w.adm.ListTopics(w.Context()); err != nil || topics.Has(topic) {
		w.Errorf("the topic %s exists (%v)", topic, err)
	}
}

func (w witness) hasRecords(topic string, want int) {
	w.Helper()
	if got := strings.Count(w.says("consume "+topic+" -s start --exit -o value", 0), "\n"); got != want {
		w.Errorf("%s has %d records, want %d", topic, got, want)
	}
}

// `kctl` calls a restore done only if the controller reports it so, and clients can write at once.
func TestBackupCommandsSayWhatClientsSee(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	dir := t.TempDir()
	c := karsttest.StartCluster(t, 3, withStore(inDirectory(dir))...)
	w := newWitness(t, c.Bootstrap()[0])
	w.says("topic create orders -p 2 -r 3", 0)
	w.fill("orders", "early", 30, 20)
	w.commit("billing", "orders", 10, 5)
	first := w.backUp()
	between := time.Now()
	w.fill("orders", "late", 7)
	second := w.backUp()

	w.until("no broker is halted", func() bool {
		_, _, status := execute(t, "", w.argv("store status")...)
		return status == 0
	})
	for _, b := range c.Bootstrap() { // two of them are not the controller
		newWitness(t, b).says("backup status", 0, `last good name +`+second, `last good +\d+m?s ago`)
	}
	w.says("backup list", 0, `(?s)`+first+` .* complete .*`+second+` .* complete `)
	w.says("backup verify --all --deep", 0, `(?s)intact.*intact`)
	w.awaitOutput("topic describe orders", "to upload 0 B")
	w.says("topic describe orders --partitions", 0,
		`backed up: local \d.*, archived [1-9].*, to upload 0 B`, `LOCAL START`)
	w.says("store status", 0, `orders +false +true +\S+ \S*B +[1-9]\S* \S*B +0 B`)
	w.says("store check", 0, `3 brokers can use file://`)
	w.says("store claim", 0, `unchanged`)
	w.says("doctor --only backup-overdue", 0, `archived [1-9].*last good backup: \d+m?s ago`)

	restore := "backup restore --topic orders --at " + between.UTC().Format(time.RFC3339Nano)
	w.says(restore, exit.Conflict, `--as`)
	w.says(restore+" --as noon --dry-run", 0, first, `noon +2 +3 .* planned`)
	w.hasNoTopic("noon")
	w.says(restore+" --as noon", 0, `noon .* done`)
	w.check(w.write("noon")) // at once
	w.hasRecords("noon", 30+20+1)
	w.says("backup status --wait", 0, `topic noon from backup `+first+`: DONE`)
	w.says("backup cancel --yes", exit.NotFound)
	w.says("backup restore --topic nosuch", exit.NotFound)
	w.says("backup restore --topic orders --as old --at 2001-01-01", exit.NotFound)
	w.says("backup restore", exit.Precondition) // the cluster has topics

	w.says("backup delete "+first, exit.Usage, `--yes`)
	w.says("backup delete "+first+" --dry-run", 0)
	w.says("backup delete "+first+" --yes", 0)
	w.says("backup list", 0, `!`+first, second)
	w.says("backup verify "+first, exit.NotFound)

	c.Broker(3).Stop()
	w.says("store check", exit.Unhealthy, `3 .*failed .*not checked`, `failed on 1 of 3 brokers \(ids: 3\)`)
	c.Stop()
	w.says("backup list --from file://"+dir, 0, second)
	w.says("backup list --from file://"+dir+"/mistyped", exit.NotFound)
	w.says("backup verify --deep --from file://"+dir, 0, second+` .* intact`)
}

// The leader of the backed-up topic waits for its archive. That of the tiered topic does not, and
// refuses only writes.
func TestClusterWhoseRestoreHasFailedIsUnhealthy(t *testing.T) {
	testkit.SlowParallel(t)
	for _, settings := range []string{"", " -c remote.storage.enable=true"} {
		dir := t.TempDir()
		old := karsttest.StartCluster(t, 1, withStore(inDirectory(dir))...)
		w := newWitness(t, old.Bootstrap()[0])
		w.says("topic create orders"+settings, 0)
		for range 3 {
			w.fill("orders", "v", 2)
			w.backUp()
		}
		old.Broker(1).Stop()
		pieces, err := filepath.Glob(filepath.Join(dir, "topics", "*", "0", "*.piece"))
		if err != nil || len(pieces) != 3 {
			t.Fatal(pieces, err)
		}
		w.check(os.Remove(pieces[1]))

		w = witnessOfOne(t, withStore(inDirectory(dir))...)
		w.awaitStatus("backup status", exit.Unhealthy, "belongs to cluster") // a failure that the take-over ends
		w.says("backup restore --take-over --owner-is-gone --yes", exit.Failed, `may reject reads`)
		for _, line := range []string{"cluster health", "doctor"} {
			w.says(line, exit.Unhealthy, `restore-unfinished`,
				`!broker -1`, `!(backup|upload|background)-(failing|overdue)`, `!kctl store check`)
		}
		w.says("cluster health --wait --timeout 300ms", exit.Timeout)
		w.says("backup restore --resume --partial", 0)
		w.says("cluster health", 0)
		w.hasRecords("orders", 4)
	}
}

func TestDamagedBackupIsNeverCalledDone(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	dir := t.TempDir()
	w := witnessOfOne(t, append(withStore(inDirectory(dir)), karsttest.Topic("orders", 1))...)
	w.fill("orders", "v", 100)
	first := w.backUp()
	pieces, err := filepath.Glob(filepath.Join(dir, "topics", "*", "0", "*.piece"))
	if err != nil || len(pieces) != 1 {
		t.Fatal(pieces, err)
	}
	flip := func() {
		whole, err := os.ReadFile(pieces[0])
		w.check(err)
		whole[100] ^= 1
		w.check(os.WriteFile(pieces[0], whole, 0o600))
	}
	flip()
	named := filepath.Base(pieces[0])
	w.says("backup verify", 0, `--deep`)
	w.says("backup verify --deep --from file://"+dir, exit.Unhealthy, `damaged`, named)

	const restore = "backup restore --topic orders --as copy"
	w.says(restore+" --dry-run", 0, `does not check for missing.*kctl backup verify `+first+` --deep`)
	w.says(restore+" --dry-run -o json --from file://"+dir, 0, `"This plan .*`+first+` --deep --from file://`)
	w.says(restore, exit.Failed, `has failed`, `!does not check for`, named, `!done`)
	w.says("backup status", exit.Unhealthy, `FAILED`)
	w.says("backup status --wait", exit.Failed)
	w.says("cluster health", 0, `restore-unfinished`) // the clients of the other topics work
	w.says("backup cancel --dry-run", 0, `copy +delete +planned`)
	w.says("backup cancel --yes", 0, `copy +delete +done`)
	w.hasNoTopic("copy")
	w.says("backup status --wait", exit.Failed, `cancelled`)

	w.says(restore, exit.Failed)
	flip()
	w.says(restore, 0, `was already started`, `copy .* done`)
	w.hasRecords("copy", 100)

	// Damage that the cluster's own verify finds is mended, also in the backups that exist.
	flip()
	w.says("backup verify --deep", exit.Unhealthy, `damaged`, named)
	w.backUp()
	w.says("backup verify --all --deep", 0, first+` .* intact`)
	w.says("backup status", 0, `sample read +(now|.* ago)`)

	flip()
	w.says("backup restore --topic orders --as rest", exit.Failed, "`kctl backup restore --resume --partial`")
	w.says("backup restore --resume --partial -o json", 0, `"status": "done"`,
		`rest-0: offsets 0 to 99 could not be restored: .*`+named, `"first_offset": 0,\s+"last_offset": 99`)
	w.says("backup status", 0, `DONE .*1 range of offsets lost`)
	w.check(w.write("rest"))
	w.says("consume rest -s start --exit -o json", 0, `"offset": ?100\b`)
}

func TestMissingPermissionIsNamed(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	s3 := s3test.Start(t)
	w := witnessOfOne(t, append(withStore(s3.Settings()), karsttest.Setting("karst.store.upload.interval.ms", "20"))...)
	w.says("topic create clicks -c remote.storage.enable=true -c local.retention.ms=1h", 0)
	w.fill("clicks", "v", 10)
	point, from := w.backUp(), " --from "+s3test.URL
	for name, value := range s3.Settings() {
		if name != "karst.store" {
			from += " --set " + name + "=" + value
		}
	}
	w.says("backup list"+from, 0, point)

	s3.SetFault(objectstest.Fault{Err: objects.ErrDenied}, objects.Delete)
	w.says("store check", exit.Unhealthy, `put +ok`, `delete +denied .* s3:DeleteObject`, `grant s3:DeleteObject to`)
	s3.SetFault(objectstest.Fault{Err: objects.ErrDenied}, objects.Put)
	w.fill("clicks", "v", 10)
	w.awaitOutput("topic describe clicks", "UPLOADS FAIL")
	w.says("store status", 0, `warning: broker 1: topic clicks: `)
	var described struct {
		Archive struct {
			Tiered   bool
			LagBytes int64 `json:"lag_bytes"`
		}
	}
	w.check(json.Unmarshal([]byte(w.says("topic describe clicks -o json", 0)), &described))
	if a := described.Archive; !a.Tiered || a.LagBytes <= 0 {
		t.Errorf("%+v", a)
	}
}

// An empty flag never widens a restore.
func TestBackupCommandsWithoutAStore(t *testing.T) {
	t.Parallel()
	w := witnessOfOne(t, karsttest.Topic("t", 1))
	for _, line := range []string{
		"backup status", "backup list", "backup create", "backup create --dry-run", "backup verify", "backup delete p --yes",
		"backup restore", "backup restore --take-over", "store status", "store check", "store claim",
	} {
		w.says(line, exit.Precondition, `no object store`, `--store`)
	}
	w.says("topic describe t -o json", 0, `"archive": null`)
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
		w.says(line, exit.Usage, want)
	}
}
