package recordops

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/tasks"
	"github.com/karstlog/karst/ops"
	"github.com/karstlog/karst/ops/fault"
	"github.com/karstlog/karst/ops/logread"
	"github.com/karstlog/karst/security/acl"
)

// WrittenKeys checks records written by hand against the topic's other producers. kctl and
// the console hash keys as Java does, but other clients do not, and partitions may have been added.
// Compaction and order hold only within a partition.
//
// The check comes after the write, so that neither a large topic nor a user without the right to
// read keeps a record from its usual partition. The zero value is ready for use.
type WrittenKeys struct {
	first      *kgo.Record
	records    int
	tombstones bool
	partitions map[string]int32 // by key, of the first maxWrittenKeys

	// These cover all records, also those whose partition the user has chosen.
	topic   string
	oldest  time.Time
	deletes bool // some record has a key and a null value
}

const (
	maxWrittenKeys = 1000
	// A tombstone that misses its key deletes nothing, so it is worth a longer look than a value.
	tombstoneLook, valueLook = 10 * time.Second, 3 * time.Second
	// For values, a topic with more offsets is searched only if its sample gives cause.
	smallTopic = 2000

	searchWorkers, searchBytes, maxSearchedBatch = 4, 1 << 20, 16 << 20
)

// Add notes an acknowledged record whose partition the client has chosen. All are of one topic.
func (w *WrittenKeys) Add(r *kgo.Record) {
	w.AddPlaced(r)
	w.records++
	if r.Key == nil || len(w.partitions) == maxWrittenKeys {
		return
	}
	if w.first == nil {
		w.first, w.partitions = r, map[string]int32{}
	}
	w.partitions[string(r.Key)], w.tombstones = r.Partition, w.tombstones || r.Value == nil
}

// Check looks for the keys in other partitions. For a single tombstone, it returns the copies that
// the caller must write to their partitions. The warning is a clause, or empty.
func (w *WrittenKeys) Check(ctx context.Context, c ops.Client) (copies []*kgo.Record, warning string) {
	if w.first == nil {
		return nil, ""
	}
	limit := valueLook
	if w.tombstones {
		limit = tombstoneLook
	}
	ctx, cancel := context.WithTimeout(ctx, min(limit, cmp.Or(c.Timeout, limit)))
	defer cancel()
	found, expected, err := w.look(ctx, c)
	if err != nil {
		warning = "the search of the other partitions did not finish, so they may still contain records with the " +
			"same key: " + fault.Text(err)
	}
	r := w.first
	switch {
	case w.tombstones && w.records == 1:
		if err != nil {
			found = append(found, expected...)
		}
		for _, p := range slices.Compact(slices.Sorted(slices.Values(found))) {
			copies = append(copies,
				&kgo.Record{Topic: r.Topic, Partition: p, Key: r.Key, Headers: r.Headers, Timestamp: r.Timestamp})
		}
	case len(found) > 0 && len(w.partitions) == 1:
		warning = fmt.Sprintf("the record was written to partition %d, but records with the same key also exist in "+
			"%s", r.Partition, joinPartitions(found))
	case len(found) > 0 && w.tombstones:
		warning = "records with some of these keys also exist in " + joinPartitions(found) + ", where the " +
			"tombstones were not written; to delete a key from every partition, produce each tombstone separately"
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
	return copies, warning
}

// look returns the other partitions that have values of the keys, and those in which the topic's
// producers would put them. For values alone, it is no error if the topic cannot be read at all.
func (w *WrittenKeys) look(ctx context.Context, c ops.Client) (found, expected []int32, _ error) {
	logs, err := logsWithID(ctx, c, w.first.Topic)
	if err != nil && w.tombstones {
		return nil, nil, err
	}
	if len(logs) == 0 {
		return nil, nil, nil
	}
	sample, err := sampleKeys(ctx, c.Kafka, logs[0].ID, logs)
	if err != nil && !w.tombstones {
		return nil, nil, nil
	}
	fitting := fittingPartitioners(slices.DeleteFunc(sample, func(r *kgo.Record) bool {
		p, ours := w.partitions[string(r.Key)]
		return ours && p == r.Partition
	}), len(logs))
	if len(fitting) > 0 { // Java's comes first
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
	if !w.tombstones && offsets > smallTopic && len(fitting) > 0 {
		return nil, expected, nil
	}
	has, errs := make([]bool, len(logs)), make([]error, len(logs))
	tasks.Each(searchWorkers, len(logs), func(i int) { has[i], errs[i] = w.search(ctx, c.Kafka, logs[i]) })
	for i, g := range logs {
		if has[i] {
			found = append(found, g.Partition)
		}
	}
	return found, expected, cmp.Or(errs...)
}

// logsWithID returns a topic's partitions ready for fetches, or none if it has only one.
func logsWithID(ctx context.Context, c ops.Client, topic string) ([]ops.PartitionLog, error) {
	leaders, err := logread.Leaders(ctx, c, topic)
	if len(leaders) < 2 {
		return nil, err
	}
	if ops.Forbidden(ctx, c.Kafka, acl.Read, acl.Topic, topic)[topic] {
		return nil, kerr.TopicAuthorizationFailed
	}
	logs, err := c.Logs(ctx, []string{topic}, kgo.ReadUncommitted())
	for i := range logs {
		logs[i].ID = leaders[0].ID
	}
	return logs, err
}

// search reports whether a partition has a value of a key that went to another one.
func (w *WrittenKeys) search(ctx context.Context, cl *kgo.Client, g ops.PartitionLog) (bool, error) {
	if len(w.partitions) == 1 && g.Partition == w.first.Partition {
		return false, nil
	}
	reader := logread.Reader{Send: logread.Retrying(cl), MaxBytes: searchBytes, Wait: time.Second}
	decoder := logread.NewDecoder(g.TopicPartition, maxSearchedBatch)
	for from := g.Start; from < g.End; {
		f, err := reader.Fetch(ctx, g, from)
		if err != nil {
			return false, err
		}
		for b, err := range logread.Batches(f) {
			if err == nil && !b.Control() {
				for r := range decoder.Records(b, from) {
					if p, ok := w.partitions[string(r.Key)]; ok && p != g.Partition && r.Key != nil && r.Value != nil {
						return true, nil
					}
				}
				err = decoder.Err()
			}
			if err != nil {
				return false, err
			}
			from = b.NextOffset()
		}
	}
	return false, nil
}
