package doctorfixes

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/testkit/managedkafka"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/proc"
)

// awaitMissing runs a command until it lists entries of exactly these kinds.
func (s testCluster) awaitMissing(line, kinds string) (all []kctlmsg.UnmirroredItem) {
	s.t.Helper()
	testkit.AwaitCostly(s.t, func() error {
		out, printed, _ := s.Kctl(strings.Fields(line + " -o jsonl")...)
		all = nil
		for text := range strings.Lines(out) {
			var row struct{ Missing []kctlmsg.UnmirroredItem }
			s.must(json.Unmarshal([]byte(text), &row))
			all = append(all, row.Missing...)
		}
		var got []string
		for _, m := range all {
			got = append(got, string(m.Kind))
		}
		if out == "" || strings.Join(got, " ") != kinds {
			return fmt.Errorf("kctl %s lists %s, want %q\n%s", line, all, kinds, printed)
		}
		return nil
	})
	return all
}

func (s testCluster) runCommands(missing []kctlmsg.UnmirroredItem) {
	s.t.Helper()
	for _, m := range missing {
		filled := strings.NewReplacer("USER", "alice", "GROUPS", "nightly").Replace(m.Command)
		s.RunFixCommands(proc.Finding{Fix: "`" + filled + "`"})
	}
}

// writeBytes writes a value more times than there are records in one sample.
func (s testCluster) writeBytes(topic, value string) {
	s.t.Helper()
	producer, err := kgo.NewClient(kgo.SeedBrokers(s.Broker(1).Addr), kgo.DefaultProduceTopic(topic))
	s.must(err)
	defer producer.Close()
	var records []*kgo.Record
	for range 50 {
		records = append(records, kgo.StringRecord(value))
	}
	s.must(producer.ProduceSync(s.t.Context(), records...).FirstErr())
}

const quickMirror = "mirror.metadata.refresh.interval.ms=200"

func TestUnmirroredPermissionsAndTopicsAreReported(t *testing.T) {
	testkit.SlowParallel(t)
	const (
		authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"
		superUser  = "super.users=User:ANONYMOUS"
	)
	source := startCluster(t, 1, authorizer, superUser, "allow.everyone.if.no.acl.found=true")
	here := startCluster(t, 1, authorizer, superUser, quickMirror)
	source.kctl("topic create open pay __connect")
	source.kctl("acl create --allow * --op read --topic pay --topic __connect")
	source.kctl("acl create --deny RedpandaRole:interns --op describe-configs --topic pay")
	source.kctl("acl create --allow shop-app --op read --topic shop.*")
	create := "mirror create old --from " + managedkafka.StartProxy(t, source.Broker(1).Addr, managedkafka.Aiven).Addr
	const kinds = "permissions acls acls topics"
	here.awaitMissing(create+" --dry-run", kinds)
	here.kctl(create)
	here.runCommands(here.awaitMissing("mirror verify old", kinds))
	here.awaitMissing("mirror verify old", "")
}

func TestUnmirroredGroupsAndSchemasAreReported(t *testing.T) {
	testkit.SlowParallel(t)
	source, here := startCluster(t, 1), startCluster(t, 1, quickMirror)
	source.kctl("topic create pay unread -p 1")
	source.writeBytes("unread", "\x00binary")
	proxy := managedkafka.StartProxy(t, source.Broker(1).Addr, managedkafka.Service{})
	create := "mirror create old --from " + proxy.Addr
	here.awaitMissing(create+" --dry-run", "")

	source.writeBytes("pay", "\x00\x00\x00\x00\x01\x02")
	proxy.SetService(managedkafka.EventHubs)
	here.kctl(create)
	missing := here.awaitMissing("mirror cutover old --dry-run", "groups permissions schemas")
	here.requireText(missing[0].Text, "no known group consumes topics pay, unread")
	here.runCommands(missing[:2])
	schema := filepath.Join(t.TempDir(), "schema.avsc")
	here.must(os.WriteFile(schema, []byte(`"int"`), 0o600))
	here.await("schema register shelves-value "+schema, "")
	here.requireText(here.awaitMissing("mirror verify old", "schemas")[0].Text, "unrelated topic")
	here.kctl("schema register pay-value " + schema)
	here.awaitMissing("mirror verify old", "")
}

func TestCutoverWaitsWhileFinishedJobsWouldRunAgain(t *testing.T) {
	testkit.SlowParallel(t)
	const small = "share.coordinator.state.topic.num.partitions=1"
	source := startCluster(t, 1, small, "group.share.min.heartbeat.interval.ms=100", "group.share.heartbeat.interval.ms=100")
	here := startCluster(t, 1, small, quickMirror)
	source.kctl("topic create jobs -p 1")
	source.kctl("config set group workers share.auto.offset.reset=earliest karst.share.retry.backoff.ms=600000")
	source.write("jobs", "a b c d")
	worker, err := kgo.NewClient(kgo.SeedBrokers(source.Broker(1).Addr),
		kgo.ShareGroup("workers"), kgo.ConsumeTopics("jobs"))
	source.must(err)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	for last := int64(0); last < 3; source.must(ctx.Err()) {
		worker.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
			if last = r.Offset; last == 0 {
				r.Ack(kgo.AckRelease)
			} else {
				r.Ack(kgo.AckAccept)
			}
		})
	}
	source.must(worker.FlushAcks(ctx))
	worker.Close()

	const jobs = `"workers" would receive about 3 already processed records`
	here.await("mirror create old --from "+managedkafka.StartProxy(t, source.Broker(1).Addr, managedkafka.Service{}).Addr, "")
	here.await("mirror verify old", jobs)
	here.await("mirror status old", jobs)
	for line, want := range map[string]int{"failover old --dry-run": 0, "cutover old --keep-records": 7} {
		_, printed, status := here.Kctl(strings.Fields("mirror " + line)...)
		if status != want || !strings.Contains(printed, jobs) {
			t.Fatalf("%s ends with status %d: %s", line, status, printed)
		}
	}
	here.kctl("mirror cutover old --no-wait")
	here.await("mirror status old -o jsonl", `"kind":"waiting","topic":"jobs","group":"workers","text":"share group`)
	here.requireText(here.awaitMissing("mirror cutover old --yes", "jobs")[0].Text, jobs)
	here.await("mirror status old", "STOPPED")
}
