package replica

import (
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage"
	"github.com/karstlog/karst/storage/commitlog"
)

func TestLeaderEvictsPagesThatAllFollowersHaveRead(t *testing.T) {
	const batches, batchBytes = 24, 512 << 10
	f := laneFixture{testBroker: newTestBroker(t, vfs.NewMem(1)), id: newID()}
	f.dirs.SetLimits(storage.DirsLimits{PageCacheWindow: 1 << 30})
	f.register()
	var feeds []*FollowerSession
	for _, broker := range []metadata.BrokerID{2, 3} {
		incarnation := newID()
		f.apply(metadata.RegisterBroker{Broker: metadata.Broker{ID: broker, Incarnation: incarnation}})
		feeds = append(feeds, f.OpenFollowerSession(Follower{Broker: broker, Epoch: BrokerEpoch(incarnation)}))
	}
	f.apply(metadata.CreateTopic{ID: f.id, Name: "t", Partitions: [][]metadata.BrokerID{{1, 2, 3}}})
	log := f.get("t", 0).log
	window := commitlog.NewPageCacheWindow(log, testTime)
	var size int64
	for range batches {
		size = f.write(0, batchBytes)
	}

	// Each step is a fetch of one follower. The fourth begins within the last read of both followers.
	var end [2]int64
	for run, step := range []struct{ follower, batches int64 }{
		{1, 1}, {1, 2}, {0, 6}, {1, 1}, {0, 17}, {1, 19}, {0, 1}, {1, 1}, {0, 0}, {1, 0},
	} {
		feed, from := feeds[step.follower], end[step.follower]
		feed.RecordFetch(FollowerPartitionRequest{
			TopicID: f.id, From: from, LastEpoch: metadata.LeaderEpoch(min(from, 1) - 1),
			MaxBytes: int32(step.batches * size), Grant: replication.SendAheadWindow{Run: int64(run + 1)},
		})
		for _, read := range readLane(feed, replication.MainLane) {
			end[step.follower] += int64(read.Slice.Len()) / size
			read.Slice.Release()
		}
	}
	if err := log.Sync(); err != nil || log.HighWatermark() != batches {
		t.Fatalf("the high watermark is %d, and the sync returned %v", log.HighWatermark(), err)
	}
	written, _ := window.Measure(testTime)
	if evicted := window.Evict(written); evicted < written*3/4 {
		t.Errorf("%d of %d bytes were evicted", evicted, written)
	}
}
