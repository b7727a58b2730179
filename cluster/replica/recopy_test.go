package replica

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/partition"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/vfs"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
)

// keyed is a batch of one record at an offset. An empty value is a tombstone; a producer above 0 is in a transaction.
func keyed(t *testing.T, offset int64, key, value string, producer int64) batch.Batch {
	t.Helper()
	w := batch.NewBuilder(batch.BuilderOptions{
		BaseOffset: offset, HasProducer: producer > 0, Transactional: producer > 0, ProducerID: producer,
	})
	r := batch.Record{Timestamp: testTime.UnixMilli(), Key: []byte(key)}
	if value != "" {
		r.Value = []byte(value)
	}
	if err := w.Append(r); err != nil {
		t.Fatal(err)
	}
	b, err := w.Build()
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestGapsFromAnEarlierReleaseCountAsRemovals(t *testing.T) {
	at := func(offset int64) batch.Batch { return keyed(t, offset, "k", "v", 0) }
	for name, c := range map[string]struct {
		records []byte
		below   int64
	}{
		"no gap":              {slices.Concat(at(5), at(6)), 0},
		"before the first":    {slices.Concat(at(7), at(8)), 7},
		"before a later one":  {slices.Concat(at(5), at(9)), 9},
		"records are missing": {slices.Concat(at(5), batch.WithoutRecords(at(6)), at(7)), 7},
	} {
		res := &protocol.FollowedPartition{Records: c.records}
		if got := removalsIn(res, 5, true); got != (partition.Removals{Below: c.below, Version: partition.Unreported}) {
			t.Errorf("%s: %+v", name, got)
		}
		res.RemovedBelow, res.RemovalVersion = 2, 9
		if got := removalsIn(res, 5, true); got != (partition.Removals{Below: 2, Version: 9}) {
			t.Errorf("%s, reported: %+v", name, got)
		}
	}
}

func TestReplacedLogOutlivesImagesFromBeforeItsReplacement(t *testing.T) {
	s := newSite(t, vfs.NewMem(1))
	s.register()
	s.topic("t", 1, nil)
	if err := s.dirs.Replace(files.TopicPartition{Topic: "t"}, s.im.Index()+2); err != nil {
		t.Fatal(err)
	}
	for i, want := range []int{1, 0} {
		s.topic(fmt.Sprint("other", i), 1, nil)
		if len(s.dirs.Replaced()) != want {
			t.Errorf("after %d more images: %v", i+1, s.dirs.Replaced())
		}
	}
}

func TestTablesAreComparedInParts(t *testing.T) {
	const keys = 300
	abort := batch.EndTxnMarker(batch.Marker{ProducerID: 7, Timestamp: testTime.UnixMilli()})
	abort.SetBaseOffset(keys + 1)
	abort.SetLeaderEpoch(0)
	open, tombstone := keyed(t, keys, "k", "v", 7), keyed(t, keys, "123", "", 0)
	stillOpen := slices.Concat(open, keyed(t, keys+1, "next", "v", 0))
	for name, c := range map[string]struct {
		leader, follower []byte
		want             string
	}{
		"the same":                 {tombstone, tombstone, ""},
		"open on both":             {stillOpen, stillOpen, ""},
		"aborted and compacted":    {nil, slices.Concat(open, abort), ""},
		"leader missed a deletion": {nil, tombstone, "the leader, has more keys"},
		"follower missed one":      {tombstone, nil, "this replica has more keys"},
		"follower missed a marker": {nil, open, "this replica has missed the end"},
		"leader missed a marker":   {open, nil, "its replica is the wrong one"},
	} {
		synctest.Test(t, func(t *testing.T) {
			id := newID()
			replica := func(tail []byte, replicas ...metadata.BrokerID) (*site, *Partition) {
				s := newSite(t, vfs.NewMem(1))
				s.register()
				s.apply(metadata.RegisterBroker{Broker: metadata.Broker{ID: 2, Incarnation: newID()}},
					metadata.CreateTopic{ID: id, Name: "t", Partitions: [][]metadata.BrokerID{replicas}})
				var log []byte
				for i := range int64(keys) {
					log = append(log, keyed(t, i, fmt.Sprint(i), "v", 0)...)
				}
				p := s.get("t", 0)
				end, err := p.log.AppendAsFollower(0, slices.Concat(log, tail, keyed(t, keys+2, "last", "v", 0)))
				if err != nil {
					t.Fatal(err)
				}
				p.log.SetHighWatermark(end)
				return s, p
			}
			leading, _ := replica(c.leader, 1)
			following, p := replica(c.follower, 2, 1)
			var leader *Tables
			parts := uint32(0)
			o := TableOptions{BytesPerSecond: 1 << 20, keyBytes: 100 * 24}
			o.Ask = func(_ context.Context, _ metadata.BrokerID, q TableRequest) (TableAnswer, error) {
				parts = max(parts, q.Parts)
				return leader.Answer(q), nil
			}
			leader = NewTables(leading.Set, o)
			defer testkit.Run(t, leader.Run)()
			d, err := NewTables(following.Set, o).compareParts(t.Context(), p, &p.role.Load().meta)
			if err != nil || (d == nil) != (c.want == "") || d != nil && !strings.Contains(d.Reason, c.want) || d == nil && parts < 4 {
				t.Errorf("%s: %+v, %v, in %d parts", name, d, err, parts)
			}
		})
	}
}
