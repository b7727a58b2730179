package mirrortest

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/batch"
)

// State is the data from which a Source builds its responses.
type State struct {
	ClusterID string
	Versions  map[kmsg.Key]int16 // the highest version of each API; set before the first request
	Topics    map[string]*Topic
	Groups    map[string]*Group
	ACLs      []kmsg.DescribeACLsResponseResource
	Quotas    []kmsg.DescribeClientQuotasResponseEntry
	Users     []string

	lastTopicID byte
}

// Topic is a topic of the source.
type Topic struct {
	ID         uuid.UUID
	Settings   map[string]string // settings that are set on the topic itself
	Partitions []*Partition
	Denied     []kmsg.ACLOperation // what the mirror's user may not do with the topic
}

// Partition is a partition of the source, with one record in each batch.
type Partition struct {
	Leader, Epoch int32
	Start, End    int64
	Batches       []batch.Batch
	Unstable      int64       // how many offsets at the end belong to an open transaction
	Err           *kerr.Error // returned for every fetch and every request for offsets
}

// Group is a classic consumer group of the source.
type Group struct {
	Offsets      map[string]int64 // in partition 0, by topic
	Subscription []string         // the topics of the group's only member; nil if the group is empty
	Err          *kerr.Error      // returned for OffsetFetch
}

// AddTopic creates or replaces a topic, with a new id. Partition n is led by broker n%2.
func (st *State) AddTopic(name string, partitions int) *Topic {
	st.lastTopicID++
	t := &Topic{ID: uuid.UUID{0x50, st.lastTopicID}, Settings: map[string]string{}}
	for i := range partitions {
		t.Partitions = append(t.Partitions, &Partition{Leader: int32(i % 2)})
	}
	st.Topics[name] = t
	return t
}

// Write appends one batch for each value, in the current leader epoch. The value is the key too.
func (p *Partition) Write(values ...string) {
	for _, v := range values {
		w := batch.NewBuilder(batch.BuilderOptions{BaseOffset: p.End, LeaderEpoch: p.Epoch})
		// Build returns the error of Append, and one small uncompressed record causes none.
		_ = w.Append(batch.Record{Timestamp: time.Now().UnixMilli(), Key: []byte(v), Value: []byte(v)})
		b, _ := w.Build()
		p.Batches, p.End = append(p.Batches, b), p.End+1
	}
}

// Truncate loses the records from an offset on.
func (p *Partition) Truncate(end int64) {
	p.Batches = slices.DeleteFunc(p.Batches, func(b batch.Batch) bool { return b.BaseOffset() >= end })
	p.End = end
}

// ElectLeader makes a broker the leader, in a new epoch.
func (p *Partition) ElectLeader(broker int32) { p.Leader, p.Epoch = broker, p.Epoch+1 }

// endOfEpoch returns the largest leader epoch at or below the given one, and where it ends.
func (p *Partition) endOfEpoch(epoch int32) (found int32, end int64) {
	if epoch >= p.Epoch {
		return p.Epoch, p.End
	}
	found = epoch
	for _, b := range p.Batches {
		if b.LeaderEpoch() > epoch {
			return found, b.BaseOffset()
		}
		found = b.LeaderEpoch()
	}
	return found, p.End
}

func (t *Topic) denies(op kmsg.ACLOperation) bool { return slices.Contains(t.Denied, op) }

// leaderPartition returns a partition for a request that only its leader may serve, or else an
// error code.
func (st *State) leaderPartition(broker int32, topic string, index, currentEpoch int32) (*Partition, int16) {
	t := st.Topics[topic]
	if t == nil || int(index) >= len(t.Partitions) {
		return nil, kerr.UnknownTopicOrPartition.Code
	}
	switch p := t.Partitions[index]; {
	case t.denies(kmsg.ACLOperationDescribe):
		return nil, kerr.TopicAuthorizationFailed.Code
	case p.Err != nil:
		return nil, p.Err.Code
	case p.Leader != broker:
		return nil, kerr.NotLeaderForPartition.Code
	case currentEpoch >= 0 && currentEpoch < p.Epoch:
		return nil, kerr.FencedLeaderEpoch.Code
	case currentEpoch > p.Epoch:
		return nil, kerr.UnknownLeaderEpoch.Code
	default:
		return p, 0
	}
}
