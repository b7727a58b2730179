package clusterview

import (
	"log/slog"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/replica/replicatest"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/coordinator"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/storage"
)

// After a coordinator failover, the offsets of a deleted topic can remain until they expire.
func TestOffsetOfDeletedTopicIsIgnoredAfterRecreation(t *testing.T) {
	dirs := replicatest.OpenDirs(t, storage.DirsOptions{})
	defer func() { _ = dirs.Close() }()
	set := replica.NewSet(replica.Options{BrokerID: 1, Dirs: dirs, Logger: slog.New(slog.DiscardHandler)})
	m := &Service{o: Options{Wall: time.Now, Groups: coordinator.New(coordinator.Options{BrokerID: 1, Set: set})}}
	im, _ := largeCluster(t, 3, 10)
	topic, _ := im.Topic("topic-000000")
	g := group.New("g", new(group.DefaultConfig()))
	for partition, id := range []uuid.UUID{topic.ID, {9}} {
		o := &group.Offset{Offset: 5, LeaderEpoch: -1, CommitTime: time.Now().UnixMilli(), ExpireTime: -1, TopicID: id}
		g.Apply(&group.OffsetRecord{Group: "g", Topic: topic.Name, Partition: int32(partition), Offset: o})
	}
	if at := m.readGroup(g, im, nil).Topics[0].Positions; at[0].Committed != 5 || at[1].Committed.Known() {
		t.Errorf("got the positions %+v, want one only in partition 0", at[:2])
	}
}
