package upgrade

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	gocmp "github.com/google/go-cmp/cmp"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// releasedFeature is something that releases store, in addition to the data of an agedCluster.
type releasedFeature struct {
	level    int // of the first release that has it
	settings []string
	use      func(*releasedCluster) // runs with the release
	check    func(*releasedCluster) // runs with this build
	inBackup bool                   // check also applies to a restored cluster
}

var releasedFeatures = []releasedFeature{
	{
		level: 2, use: (*releasedCluster).createUser, check: (*releasedCluster).checkUser, inBackup: true,
		settings: []string{"authorizer.class.name=karst", "super.users=User:ANONYMOUS"},
	},
	{
		level: 2, use: (*releasedCluster).finishJobs, check: (*releasedCluster).checkJobs, inBackup: true,
		settings: []string{"share.coordinator.state.topic.num.partitions=1"},
	},
	{level: 3, use: (*releasedCluster).registerSchemas, check: (*releasedCluster).checkSchemas, inBackup: true},
	{
		level: 3, use: (*releasedCluster).tierRecords, check: (*releasedCluster).checkTieredRecords, inBackup: true,
		settings: []string{"remote.log.manager.task.interval.ms=200", "log.retention.check.interval.ms=200"},
	},
	{
		level: 3, use: (*releasedCluster).createMirror, check: (*releasedCluster).checkMirror,
		settings: []string{"mirror.metadata.refresh.interval.ms=500"},
	},
	{
		level: 4, use: (*releasedCluster).fillJournal, check: (*releasedCluster).checkJournaledRecords, inBackup: true,
		settings: []string{"karst.journal.min.partitions=1"},
	},
}

// releasedCluster is a cluster whose data a release has written.
type releasedCluster struct {
	e2ekit.ClusterDriver
	released string               // the release's binary
	saslAddr string               // the address of a SASL listener, once this build runs
	source   e2ekit.ClusterDriver // of the mirror
	schemas  string               // the release's list of all schemas
}

func TestDataOfEachReleaseOpensIntact(t *testing.T) {
	testkit.SlowParallel(t)
	proc.EachRelease(t, func(t *testing.T, released string, level int) {
		t.Run("clean shutdown", func(t *testing.T) { openReleasedData(t, released, level, (*proc.Cluster).Stop) })
		t.Run("SIGKILL", func(t *testing.T) { openReleasedData(t, released, level, (*proc.Cluster).Kill) })
	})
}

func openReleasedData(t *testing.T, released string, level int, stop func(*proc.Cluster)) {
	var features []releasedFeature
	var settings []string
	for _, f := range releasedFeatures {
		if f.level <= level {
			features, settings = append(features, f), append(settings, f.settings...)
		}
	}
	hasBackups := level >= 3
	if hasBackups {
		settings = append(settings, "karst.store=file://"+t.TempDir(), "karst.backup=true", "karst.backup.interval.ms=0")
	}
	aged := newAgedCluster(t, released, settings...)
	r := &releasedCluster{T: t, Cluster: aged.Cluster, released: released}
	for _, f := range features {
		f.use(r)
	}
	var backup string
	if hasBackups {
		r.MustKctl("backup", "create")
		backup = strings.TrimSpace(r.MustKctl("backup", "list", "-o", "name"))
	}

	r.awaitStoredTrim()
	stop(r.Cluster)
	r.addSASLListener()
	r.Upgrade()
	r.ExpectNoLoss()
	r.AwaitHealth()
	proc.AwaitKctl(t, r.Cluster, "\ncluster level 6\n", "cluster", "status")
	for _, f := range features {
		f.check(r)
	}
	aged.end()
	if !hasBackups {
		return
	}

	r.MustKctl("backup", "verify", "--all", "--deep")
	r.Kill()
	r.Cluster = proc.NewCluster(t, 1, settings...)
	r.addSASLListener()
	r.AwaitAllUp()
	r.MustKctl("backup", "restore", "--take-over", "--owner-is-gone", "--point", backup)
	aged.checkRestored(r.ClusterDriver)
	for _, f := range features {
		if f.inBackup {
			f.check(r)
		}
	}
}

// checkRestored compares a restored cluster with what the release served. The restore aborts the
// open transaction, so only the committed records of that topic are compared.
func (a *agedCluster) checkRestored(s e2ekit.ClusterDriver) {
	a.Helper()
	restored := &agedCluster{
		ReplicatedTopics: a.ReplicatedTopics, admin: kadm.NewClient(s.Client()), load: e2ekit.NewLoad(a.T, s.BootstrapServers(), 0),
	}
	want, got := maps.Clone(a.want), restored.look()
	for _, found := range []map[string]string{want, got} {
		maps.DeleteFunc(found, func(key, _ string) bool {
			return strings.HasPrefix(key, agedTxns) || key == "last stable offset"
		})
	}
	if diff := gocmp.Diff(want, got); diff != "" {
		a.Errorf("the restored data differs (-release +restored):\n%s", diff)
	}
	if records := s.CommittedRecords(agedTxns, 0); len(records) != 1 || records[0].Offset != 0 {
		a.Errorf("want only the first transaction's record, got %v", records)
	}
}

// awaitStoredTrim waits until the trim of the aged topic is on disk. Early releases keep a new
// log start offset only in memory until their next checkpoint.
func (r *releasedCluster) awaitStoredTrim() {
	for _, b := range r.Brokers {
		testkit.Await(r.T, func() error {
			starts, err := os.ReadFile(filepath.Join(b.Data, "log", "log-start-offset-checkpoint"))
			stored := strings.Contains(string(starts), fmt.Sprintln(agedTrimmed, 0, agedStart))
			return cmp.Or(err, testkit.ErrorUnless(stored, "the checkpoint is %q", starts))
		})
	}
}

func (r *releasedCluster) addSASLListener() {
	b := r.Broker(1)
	r.saslAddr = proc.FreeAddrs(r.T)[0]
	b.Listeners = "PLAINTEXT://" + b.Addr + ",LOGIN://" + r.saslAddr
	b.AddSettings("listener.security.protocol.map=PLAINTEXT:PLAINTEXT,LOGIN:SASL_PLAINTEXT",
		"sasl.enabled.mechanisms=SCRAM-SHA-512")
}

func (r *releasedCluster) createUser() {
	r.MustKctl("user", "create", "ann", "--password-file", certstest.WriteTempFile(r.T, "ann-secret"))
	r.MustKctl("acl", "create", "--allow", "ann", "--op", "read", "--topic", agedWhole)
	r.MustKctl("quota", "set", "--user", "ann", "producer_byte_rate=1234567")
}

func (r *releasedCluster) checkUser() {
	topics, err := kadm.NewClient(e2ekit.Client(r.T, r.saslAddr, e2ekit.SCRAMCredentials("ann"))).ListTopics(e2ekit.Within(r.T))
	if got := fmt.Sprint(topics.Names()); err != nil || got != "["+agedWhole+"]" {
		r.T.Errorf("ann's ACL allows only %s, but she sees %s: %v", agedWhole, got, err)
	}
	e2ekit.RequireText(r.T, r.MustKctl("quota", "list", "-o", "json"), "ann", "1234567")
}

// takeJob accepts the next record of the share group, and returns its value.
func (r *releasedCluster) takeJob() string {
	cl := r.Client(kgo.ShareGroup("workers"), kgo.ConsumeTopics("jobs"))
	defer cl.Close()
	fetches := cl.PollFetches(e2ekit.Within(r.T))
	e2ekit.NoError(r.T, fetches.Err())
	job := fetches.Records()[0]
	job.Ack(kgo.AckAccept)
	e2ekit.NoError(r.T, cl.FlushAcks(e2ekit.Within(r.T)))
	return string(job.Value)
}

func (r *releasedCluster) finishJobs() {
	r.CreateTopic("jobs", 1)
	r.MustKctl("config", "set", "group", "workers", "share.auto.offset.reset=earliest")
	r.Write("jobs", "done")
	r.takeJob()
	r.Write("jobs", "pending")
}

func (r *releasedCluster) checkJobs() {
	if job := r.takeJob(); job != "pending" {
		r.T.Errorf("the share group resumes at the job %q", job)
	}
}

func (r *releasedCluster) callRegistry(method, uri, body string) string {
	return e2ekit.AwaitRegistry(r.T, r.Broker(1), http.StatusOK, method, uri, body)
}

func (r *releasedCluster) registerSchemas() {
	r.callRegistry("POST", "/subjects/avro/versions", `{"schema":"\"string\""}`)
	r.callRegistry("POST", "/subjects/json/versions", `{"schemaType":"JSON","schema":"{\"type\":\"number\"}"}`)
	r.schemas = r.callRegistry("GET", "/schemas", "")
}

func (r *releasedCluster) checkSchemas() {
	if got := r.callRegistry("GET", "/schemas", ""); got != r.schemas {
		r.T.Errorf("the schemas are\n%s\nbut the release had\n%s", got, r.schemas)
	}
	e2ekit.RequireText(r.T, r.callRegistry("POST", "/subjects/new/versions", `{"schema":"\"string\""}`), `"id":1,`)
}

func (r *releasedCluster) tierRecords() {
	r.CreateTopic("tiered", 1, "remote.storage.enable=true", "local.retention.ms=1")
	r.Write("tiered", "a", "b")
	admin := kadm.NewClient(r.Client())
	testkit.Await(r.T, func() error {
		starts, err := admin.ListLocalLogStartOffsets(e2ekit.Within(r.T), "tiered")
		start := starts["tiered"][0].Offset
		return cmp.Or(err, testkit.ErrorUnless(start == 2, "the local log starts at %d", start))
	})
}

func (r *releasedCluster) checkTieredRecords() {
	r.Write("tiered", "c")
	r.RequireValues("tiered", "a b c")
}

func (r *releasedCluster) createMirror() {
	r.source = e2ekit.ClusterDriver{T: r.T, Cluster: proc.NewCluster(r.T, 1)}
	r.source.SetBinary(r.released)
	r.source.AwaitAllUp()
	r.source.CreateTopic("mirrored", 1)
	r.source.Write("mirrored", "a", "b")
	r.Mirror(0, "create", "source", "--from", r.source.BootstrapList())
	r.Mirror(0, "status", "source", "--wait")
	r.source.Stop() // so that only the release can have mirrored these records
}

func (r *releasedCluster) checkMirror() {
	r.RequireValues("mirrored", "a b")
	r.source.Upgrade()
	r.source.Write("mirrored", "c")
	r.AwaitMirrorEqual("source")
	r.RequireValues("mirrored", "a b c")
}

func (r *releasedCluster) fillJournal() {
	r.CreateTopic("synced", 1, "karst.durability=fsync")
	r.Write("synced", "a", "b", "c")
	testkit.Eventually(r.T, "the journal is in use", func() bool {
		return r.Broker(1).Metric("karst_storage_journal_bytes") > 0
	})
}

func (r *releasedCluster) checkJournaledRecords() { r.RequireValues("synced", "a b c") }
