package recordops

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
)

// ProduceChecker checks manually produced records against the topic's other producers and its
// settings. kctl and the console hash keys as the Java client does, but other clients do not, and
// partitions may have been added. Compaction and ordering apply only within a partition. For
// tombstones, see KeyEraser.
//
// The check runs after the write, so that neither a large topic nor a missing Read permission
// prevents a record from being written to its usual partition. The zero value is ready for use.
type ProduceChecker struct {
	first      *kgo.Record
	partitions map[string]int32 // by key, of the first maxWrittenKeys

	// These cover all records, also those whose partition the user has chosen.
	topic   string
	oldest  time.Time
	deletes bool // some record has a key and a null value
}

const (
	maxWrittenKeys = 1000
	checkTimeout   = 3 * time.Second
	// A topic with more offsets is searched only if no common partitioner explains its sample.
	smallTopic = 2000
)

// Add notes an acknowledged record whose partition the client has chosen. All are of one topic.
func (w *ProduceChecker) Add(r *kgo.Record) {
	w.AddExplicitPartition(r)
	if r.Key == nil || r.Value == nil || len(w.partitions) == maxWrittenKeys {
		return
	}
	if w.first == nil {
		w.first, w.partitions = r, map[string]int32{}
	}
	w.partitions[string(r.Key)] = r.Partition
}

// CheckKeyPartitioning looks for the keys in other partitions. The warning is a clause, or empty.
func (w *ProduceChecker) CheckKeyPartitioning(ctx context.Context, c ops.Client) (warning string) {
	if w.first == nil {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, min(checkTimeout, cmp.Or(c.Timeout, checkTimeout)))
	defer cancel()
	found, expected, err := w.search(ctx, c)
	if err != nil {
		warning = "the search of the other partitions did not finish, so they may still contain records with the " +
			"same key: " + operr.Text(err)
	}
	r := w.first
	switch {
	case len(found) > 0 && len(w.partitions) == 1:
		warning = fmt.Sprintf("the record was written to partition %d, but records with the same key also exist in "+
			"%s", r.Partition, joinPartitions(found))
	case len(found) > 0:
		warning = "records with some of these keys already exist in " + joinPartitions(found) + ", but the " +
			"new records were written to a different partition"
	case len(expected) > 0 && len(w.partitions) == 1:
		warning = fmt.Sprintf("the record was written to partition %d, but this topic's producers send records with "+
			"this key to %s", r.Partition, joinPartitions(expected))
	case len(expected) > 0:
		warning = "the records were assigned to partitions with the Java client's default partitioner, but this " +
			"topic's producers send some of these keys to other partitions"
	}
	return warning
}

// search returns the other partitions that have values of the keys, and those to which the topic's
// producers would send them. It is not an error if the topic cannot be read at all.
func (w *ProduceChecker) search(ctx context.Context, c ops.Client) (found, expected []int32, _ error) {
	logs, err := logsWithID(ctx, c, w.first.Topic)
	if err != nil || len(logs) < 2 || !mayRead(ctx, c, w.first.Topic) {
		return nil, nil, nil
	}
	sample, err := sampleKeys(ctx, c.Kafka, logs[0].ID, logs)
	if err != nil {
		return nil, nil, nil
	}
	fitting := fittingPartitioners(slices.DeleteFunc(sample, func(r *kgo.Record) bool {
		p, ours := w.partitions[string(r.Key)]
		return ours && p == r.Partition
	}), len(logs))
	if len(fitting) > 0 { // the Java client's partitioner comes first
		for key, p := range w.partitions {
			if usual := int32(fitting[0]([]byte(key), len(logs))); usual != p && key != "" {
				expected = append(expected, usual)
			}
		}
	}
	var offsets int64
	for _, g := range logs {
		offsets += g.End - g.Start
	}
	if offsets > smallTopic && len(fitting) > 0 {
		return nil, expected, nil
	}
	if len(w.partitions) == 1 {
		logs = slices.DeleteFunc(logs, func(g ops.LogRange) bool { return g.Partition == w.first.Partition })
	}
	has := map[int32]bool{}
	all := scan{client: c, maxBatchBytes: maxScannedBatch, visit: func(r *kgo.Record) {
		if p, ok := w.partitions[string(r.Key)]; ok && p != r.Partition && r.Key != nil && r.Value != nil {
			has[r.Partition] = true
		}
	}}
	err = all.run(ctx, logs)
	return slices.Sorted(maps.Keys(has)), expected, err
}
