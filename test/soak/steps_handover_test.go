package soak

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/check"
)

// mayLoseAcks1 has the warnings with which brokers report a leader change without a complete
// handover, and for how long a broker may omit a repetition. A starved machine can cause them all.
var mayLoseAcks1 = map[string]time.Duration{
	testkit.HandoverTimeout: 10 * time.Second, "broker is fenced": 0, "impaired": 0,
	"failed to transfer partition leadership": 0, "some partitions will have no leader": 0,
}

// warnsOfAcks1 reports whether a broker's log has a warning that explains a loss since the given
// time.
func warnsOfAcks1(text string, since time.Time) bool {
	for line := range strings.Lines(text) {
		for warning, omitted := range mayLoseAcks1 {
			var entry struct{ Time time.Time }
			if strings.Contains(line, warning) && json.Unmarshal([]byte(line), &entry) == nil &&
				entry.Time.Add(omitted).After(since) {
				return true
			}
		}
	}
	return false
}

// handOver drains a broker and restarts all of them, while a producer writes with acks=1.
func (w *world) handOver() {
	s, began := w.live, time.Now()
	stop := w.produceWithAcks1(s)
	defer stop()
	drained := fmt.Sprint(pick(w.rng, s.brokers...).id)
	w.kctl(s, "broker", "drain", drained)
	w.kctl(s, "broker", "drain", drained, "--undo")
	w.retryUntil(invRecovery, func() error { return w.awaitBrokers(s) })
	w.rollingRestart(s)
	acked := stop()
	var logs []log
	w.retryUntil(invUsability, func() error {
		return w.withClient(s, admin, func(ctx context.Context, cl *kgo.Client) (err error) {
			logs, err = readTopic(ctx, cl, probeTopic, probePartitions)
			return err
		})
	})
	warns := func(b *broker) bool { return warnsOfAcks1(b.Log(), began) }
	if w.disturbed(began) || slices.ContainsFunc(s.brokers, warns) {
		w.tally.add("judged", "handovers that a fault or a timeout excuses", 1)
		return
	}
	checked, problems := checkAcks1(acked, logs)
	w.tally.add("judged", "records with acks=1 during handovers", checked)
	w.reportViolations(invDurability, s.name, problems...)
}

// produceWithAcks1 writes to the probe topic until stop is called, which returns the acknowledged
// records.
func (w *world) produceWithAcks1(s *site) (stop func() []*kgo.Record) {
	ctx, cancel := context.WithCancel(w.t.Context())
	cl := newClient(w.clientOptions(ctx, s.seeds, admin,
		kgo.RequiredAcks(kgo.LeaderAck()), kgo.DisableIdempotentWrite()))
	var lanes sync.WaitGroup
	acked := make([][]*kgo.Record, probePartitions)
	for p := range int32(probePartitions) {
		lanes.Go(func() {
			for value := time.Now().UnixNano(); sleep(ctx, 10*time.Millisecond); value++ {
				r := &kgo.Record{Topic: probeTopic, Partition: p, Value: check.EncodePayload(value)}
				if cl.ProduceSync(ctx, r).FirstErr() == nil {
					acked[p] = append(acked[p], r)
				}
			}
		})
	}
	return sync.OnceValue(func() []*kgo.Record {
		cancel()
		cl.Close()
		lanes.Wait()
		return slices.Concat(acked...)
	})
}

// checkAcks1 checks that each record is at its acknowledged offset, unless retention has deleted
// that offset or consumers cannot see it yet.
func checkAcks1(acked []*kgo.Record, logs []log) (checked int, problems []string) {
	for _, r := range acked {
		l := logs[r.Partition]
		if r.Offset < l.start || r.Offset >= l.stable {
			continue
		}
		checked++
		sent := recordOf(r).LogEntry
		if !slices.ContainsFunc(l.records, func(stored record) bool { return stored.LogEntry == sent }) {
			problems = append(problems, fmt.Sprintf("lost in a planned leader change: offset %d of %s-%d, with acks=1",
				r.Offset, r.Topic, r.Partition))
		}
	}
	return checked, problems
}

func TestRecordWithAcks1MustBeAtItsOffset(t *testing.T) {
	var acked []*kgo.Record
	for offset := range int64(4) {
		acked = append(acked, &kgo.Record{Offset: offset, Value: check.EncodePayload(10 + offset)})
	}
	l := log{start: 1, stable: 3, records: []record{recordOf(acked[1]), recordOf(acked[2])}}
	if checked, problems := checkAcks1(acked, []log{l}); checked != 2 || len(problems) > 0 {
		t.Errorf("%d records were judged: %v", checked, problems)
	}
	l.records[1].Value++
	_, problems := checkAcks1(acked, []log{l})
	wantProblem(t, "a reused offset", problems, "lost")
}
