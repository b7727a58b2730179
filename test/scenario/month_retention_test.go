//go:build virtualclock

package scenario

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/test/internal/check"
	"github.com/karstlog/karst/test/internal/workload"
)

// By default, a segment is rolled after a week. The slack also covers the check intervals of
// retention and compaction.
var (
	deleting  = check.RetentionModel{Period: week, Slack: week + 2*day}
	compacted = check.RetentionModel{Period: day, Slack: week + 2*day, Compacted: true}
)

// retentionModel tracks which records the month's topics must hold. It is a hook of all producers.
type retentionModel struct {
	scenario *scenario
	// mu is for the hooks. The month changes topics and reads the records only while nobody produces.
	mu     sync.Mutex
	topics map[string][]*check.RetentionModel
}

func (s *retentionModel) create(topic string, partitions int32, rule check.RetentionModel) {
	s.scenario.T.Helper()
	if rule.Compacted {
		s.scenario.create(topic, partitions, "cleanup.policy=compact")
	} else {
		s.scenario.create(topic, partitions)
	}
	s.grow(topic, partitions, rule)
}

func (s *retentionModel) grow(topic string, more int32, rule check.RetentionModel) {
	for range more {
		rule.Partition = check.Partition{Topic: topic, Index: s.partitions(topic)}
		s.topics[topic] = append(s.topics[topic], new(rule))
	}
}

func (s *retentionModel) partitions(topic string) int32 { return int32(len(s.topics[topic])) }

// OnProduceRecordBuffered shifts a timestamp to the brokers' wall clock.
func (s *retentionModel) OnProduceRecordBuffered(r *kgo.Record) {
	r.Timestamp = r.Timestamp.Add(time.Until(s.scenario.Wall()))
}

func (s *retentionModel) OnProduceRecordUnbuffered(r *kgo.Record, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil {
		s.topics[r.Topic][r.Partition].AddWrite(s.scenario.Wall(), r.Offset, r.Timestamp, string(r.Key), r.Value == nil)
	}
}

// checkAll reads all topics from the beginning, and checks which records are present. It reads
// until no more records arrive, because the last records of a log may expire meanwhile.
func (s *retentionModel) checkAll() {
	cl := s.scenario.load.Client(kgo.ConsumeTopics(slices.Collect(maps.Keys(s.topics))...), kgo.FetchMaxWait(time.Second/2))
	defer cl.Close()
	found := map[check.Partition]map[int64]bool{}
	for more := true; more; {
		ctx, cancel := context.WithTimeout(s.scenario.T.Context(), 2*time.Second)
		for _, r := range cl.PollFetches(ctx).Records() {
			p := partitionOf(r)
			if found[p] == nil {
				found[p] = map[int64]bool{}
			}
			found[p][r.Offset] = true
		}
		more = ctx.Err() == nil
		cancel()
	}
	var anomalies []check.Anomaly
	for _, partitions := range s.topics {
		for _, p := range partitions {
			anomalies = append(anomalies, p.CheckOffsets(s.scenario.Wall(), found[p.Partition])...)
		}
	}
	workload.ReportAnomalies(s.scenario.T, anomalies)
}
