package doctorfixes

import (
	"bytes"
	"context"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/karstlog/karst/internal/testkit"
)

// startWithCorruptLeader writes three records, and then changes the second on the leader's disk.
func startWithCorruptLeader(t *testing.T, brokers int, replicas string) testCluster {
	s := startCluster(t, brokers)
	s.kctl("topic create t --assignments 0:" + replicas)
	s.write("t", "a amount=100100 c")
	b := s.Broker(1)
	b.Stop()
	segment := s.segments(b.Data, "t")[0]
	whole, err := os.ReadFile(segment)
	s.must(err)
	s.must(os.WriteFile(segment, bytes.Replace(whole, []byte("=100100"), []byte("=900100"), 1), 0o600))
	b.Start()
	s.AwaitHealth()
	testkit.AwaitCostly(t, func() error {
		_, printed, status := s.Kctl("partition", "elect", "t", "--yes")
		return testkit.ErrorUnless(status == 0, "broker 1 does not lead: %s", printed)
	})
	return s
}

// consumeUnchecked reads like a client that verifies no checksums, until an error or the last record.
func (s testCluster) consumeUnchecked(options ...kgo.Opt) (values string, err error) {
	cl := s.client(append(options, kgo.ConsumeTopics("t"), kgo.DisableFetchCRCValidation())...)
	defer cl.Close()
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Minute)
	defer cancel()
	for err == nil && !strings.HasSuffix(values, " c") {
		fetches := cl.PollFetches(ctx)
		fetches.EachRecord(func(r *kgo.Record) { values += " " + string(r.Value) })
		err = fetches.Err()
	}
	return strings.TrimSpace(values), err
}

func TestConsumerGetsACorruptRecordFromAnotherReplica(t *testing.T) {
	testkit.SlowParallel(t)
	s := startWithCorruptLeader(t, 3, "1,2,3")
	if values, err := s.consumeUnchecked(); values != "a amount=100100 c" || err != nil {
		t.Errorf("the consumer gets %q and %v", values, err)
	}
	s.Broker(1).Await("the rebuild", func() bool { return strings.Contains(s.Broker(1).Log(), "replica is corrupt") })
	s.AwaitHealth()
}

func TestNoAPIReturnsACorruptRecordOfTheOnlyReplica(t *testing.T) {
	testkit.SlowParallel(t)
	s := startWithCorruptLeader(t, 1, "1")
	for name, versions := range map[string]*kversion.Versions{"current": kversion.Stable(), "old": kversion.V0_10_2()} {
		values, err := s.consumeUnchecked(kgo.MaxVersions(versions), kgo.KeepRetryableFetchErrors())
		if values != "a" || !errors.Is(err, kerr.CorruptMessage) {
			t.Errorf("the %s client gets %q and %v", name, values, err)
		}
	}
	s.requireText(s.AwaitFinding("log-damaged").Evidence, "offsets 1 to 1")

	s.kctl("config set group workers share.auto.offset.reset=earliest")
	jobs := s.MustShell("timeout 5 kctl share-group work workers --topic t -- cat 2>&1 || true")
	if !strings.Contains(jobs, "a") || strings.Contains(jobs, "900100") {
		t.Errorf("the share group gets %q", jobs)
	}
	for start, want := range map[string]string{"0": `"a"`, "1": "CORRUPT_MESSAGE", "2": `"c"`} {
		page := s.MustShell("curl -sS 'http://" + s.Broker(1).HTTP + "/v1/topics/t/records?start=" + start + "'")
		if !strings.Contains(page, want) || strings.Contains(page, "900100") {
			t.Errorf("from offset %s, the HTTP API returns %s", start, page)
		}
	}
}
