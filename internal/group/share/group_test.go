package share

import (
	"bytes"
	"fmt"
	"hash/fnv"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/codec"
	"github.com/karstlog/karst/internal/group/membership"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/uuid"
)

// fixture is a coordinator with one share group, one topic named "jobs", and the state store.
type fixture struct {
	t          *testing.T
	conf       *config.ShareGroup
	topic      uuid.UUID
	partitions int32
	now        group.ClockReading
	g          *group.Group
	log        []group.Record
	states     map[Key]*State
}

func newFixture(t *testing.T, conf *config.ShareGroup, partitions int32) *fixture {
	r := &fixture{t: t, conf: conf, topic: uuid.UUID{1}, partitions: partitions, now: group.ClockReading{Wall: 1}, states: map[Key]*State{}}
	r.failOver()
	return r
}

func (r *fixture) Version() uint64                  { return uint64(r.topic[0])<<32 | uint64(r.partitions) }
func (r *fixture) Config(string) *config.ShareGroup { return r.conf }

func (r *fixture) Topic(name string) (uuid.UUID, int32) {
	if name != "jobs" {
		return uuid.UUID{}, 0
	}
	return r.topic, r.partitions
}

func (r *fixture) failOver() {
	r.g = group.New("work", &group.Config{Loaders: map[group.Type]group.MembershipLoader{group.TypeShare: Loader(r)}})
	for _, record := range r.log {
		r.g.Apply(record)
	}
	r.g.ResumeAsCoordinator(r.now)
}

// run commits a decision and all that follow from it, and returns their replies.
func (r *fixture) run(d group.Decision) []group.Reply {
	for _, record := range d.Records {
		r.g.Apply(record)
	}
	r.log = append(r.log, d.Records...)
	if d.Write != 0 {
		d.Replies = append(d.Replies, r.run(r.g.OnWriteCommitted(r.now, d.Write))...)
	}
	if d.Job != nil {
		d.Job.Run()
		d.Replies = append(d.Replies, r.run(r.g.FinishJob(r.now, d.Job))...)
	}
	return d.Replies
}

func (r *fixture) call(body any) group.Reply {
	replies := r.run(r.g.Decide(r.now, 1, &group.MembershipRequest{Type: group.TypeShare, Create: true, Body: body}))
	same(r.t, len(replies), 1)
	return replies[0]
}

func (r *fixture) advance(d time.Duration) {
	r.now = group.ClockReading{Mono: r.now.Mono + d, Wall: r.now.Wall + d.Milliseconds()}
	r.run(r.g.Tick(r.now))
}

// applyOps applies the operations of a request. The coordinator fails over if there are more than limit.
func (r *fixture) applyOps(request any, limit int) bool {
	ops, _ := r.call(request).Response.([]Op)
	for _, op := range ops[:min(limit, len(ops))] {
		next, err := op.Apply(r.states[op.Key], r.now.Wall)
		is(r.t, err, nil)
		StateRecord{Key: op.Key, State: next}.Replay(r.states)
	}
	if len(ops) > limit {
		r.failOver()
	} else if len(ops) > 0 {
		r.call(StatesSynced(ops))
	}
	return len(ops) <= limit
}

const all = 1000

// client is a share consumer's view of its membership.
type client struct {
	id       string
	epoch    int32
	assigned membership.Partitions
}

func (c *client) heartbeat(r *fixture, syncLimit int) {
	h := &HeartbeatRequest{MemberID: c.id, Epoch: c.epoch, ClientID: "console-share-consumer", ClientHost: "/127.0.0.1"}
	if c.epoch == 0 {
		h.Topics = []string{"jobs"}
	}
	a, ok := r.call(h).Response.(*HeartbeatResponse)
	if !ok || a.Epoch < 0 {
		c.epoch, c.assigned = 0, nil
		return
	}
	c.epoch = a.Epoch
	if a.Assignment != nil {
		c.assigned = a.Assignment
	}
	for _, p := range c.assigned[r.topic] {
		if r.states[Key{"work", TopicPartition{r.topic, p}}] == nil {
			r.t.Fatalf("partition %d is assigned and has no state", p)
		}
	}
	if a.NeedsSync {
		r.applyOps(SyncStates{}, syncLimit)
	}
}

func TestGroupRecordsMatchKafka(t *testing.T) {
	r, kafka := newFixture(t, defaults(), 1), kafkaRecords(t, "group")
	r.topic, r.now.Wall = uuid.UUID(kafka[0][1][3:19]), 0x1a2ab413125
	r.applyOps(ResetOffsets{{"jobs", TopicPartition{r.topic, 0}, 0}}, all)
	// Kafka stays at epoch 1
	r.log = slices.DeleteFunc(r.log, func(x group.Record) bool { return x.(*group.MembershipRecord).Type == typeGroup })
	r.failOver()
	c := &client{id: "84kpv2EyRb2jEybRQKPwqw"}
	c.heartbeat(r, all)
	c.epoch = -1
	c.heartbeat(r, all)
	for i, raw := range kafka[:11] {
		value := r.log[i].(*group.MembershipRecord).Value
		if i == 3 { // the hash of the topics differs between implementations
			value = slices.Concat(value[:6], raw[1][6:14], value[14:])
		}
		if key := group.AppendKey(nil, r.log[i]); !bytes.Equal(key, raw[0]) || !bytes.Equal(value, raw[1]) {
			t.Errorf("record %d is %x %x, Kafka wrote %x", i, key, value, raw)
		}
	}
	r.call(DeleteStates{All: true})
	same(t, string(r.log[len(r.log)-1].(*group.MembershipRecord).Value), string(kafka[22][1]))

	r.log = nil
	for _, raw := range kafka[:7] {
		record, err := group.DecodeRecord(raw[0], raw[1])
		is(t, err, nil)
		r.log = append(r.log, record)
	}
	r.failOver()
	c.epoch = 2
	c.heartbeat(r, all)
	same(t, fmt.Sprint(c.assigned[r.topic]), "[0]")
}

func TestAddedPartitionsAreReadFromTheirBeginning(t *testing.T) {
	r, c := newFixture(t, defaults(), 2), &client{id: "a"}
	r.applyOps(ResetOffsets{{"jobs", TopicPartition{r.topic, 0}, 7}}, all)
	r.partitions = 3
	c.heartbeat(r, all)
	for p, want := range []int64{7, NoStartOffset, 0} {
		same(t, r.states[Key{"work", TopicPartition{r.topic, int32(p)}}].Start, want)
	}
	is(t, r.call(ResetOffsets{}).Err, group.ErrNonEmpty)
	is(t, r.call(DeleteStates{All: true}).Err, group.ErrNonEmpty)
}

// TestSimulationOfMembers interrupts every change with failovers. Afterwards each partition must
// have a member and a state, each member must have a partition, and no state may be left over.
func TestSimulationOfMembers(t *testing.T) {
	testkit.Slow(t)
	conf := defaults()
	for seed := *first; seed < *first+*seeds; seed++ {
		rng := rand.New(rand.NewPCG(uint64(seed), 1))
		r, clients := newFixture(t, conf, 1+rng.Int32N(4)), []*client{{id: "a"}, {id: "b"}, {id: "c"}}[:1+rng.IntN(3)]
		for range 30 {
			c, limit := clients[rng.IntN(len(clients))], rng.IntN(8)
			switch rng.IntN(16) {
			case 0:
				r.failOver()
			case 1:
				r.partitions++
			case 2:
				if r.applyOps(SyncStates{}, limit) { // Kafka's record cannot describe what remains of a topic deleted during a DeleteStates
					r.topic[0]++
				}
			case 3:
				r.call(DeleteStates{Topics: []string{"jobs"}})
			case 4:
				if r.applyOps(SyncStates{}, limit) {
					r.applyOps(ResetOffsets{{"jobs", TopicPartition{r.topic, 0}, 5}}, limit)
				}
			case 5, 6:
				r.advance(time.Duration(rng.IntN(60)) * time.Second)
			case 7, 8:
				c.epoch = -1
				fallthrough
			default:
				c.heartbeat(r, limit)
			}
		}
		for range 6 {
			r.advance(2 * time.Second)
			for _, c := range clients {
				c.heartbeat(r, all)
			}
		}
		read := membership.Partitions{}
		for _, c := range clients {
			read.Add(r.topic, c.assigned[r.topic]...)
			if len(c.assigned) != 1 {
				t.Fatalf("seed %d: member %s has %v", seed, c.id, c.assigned)
			}
		}
		if n := int(r.partitions); len(read[r.topic]) != n || len(r.states) != n {
			t.Fatalf("seed %d: of %d partitions %v are read and %d have a state", seed, n, read, len(r.states))
		}
	}
}

// Release 0.6.0 assigned all partitions to each member, and stored a hash of only the partitions.
func TestLegacyAssignmentOfAllPartitionsIsRecomputed(t *testing.T) {
	r, clients := newFixture(t, defaults(), 3), []*client{{id: "a"}, {id: "b"}, {id: "c"}}
	beat := func() {
		for i := range 3 * len(clients) {
			r.advance(time.Second)
			clients[i%len(clients)].heartbeat(r, all)
		}
	}
	beat()
	whole, hash := membership.Partitions{r.topic: {0, 1, 2}}, fnv.New64a()
	hash.Write(codec.Writer{}.UUID(r.topic).ArrayLen(3))
	for _, record := range r.log {
		switch k, epoch := record.(*group.MembershipRecord), clients[0].epoch; k.Type {
		case typeGroup:
			k.Value = codec.NewValueWriter().Int32(epoch).Int64(int64(hash.Sum64())).TaggedFields()
		case typeTarget:
			k.Value = membership.AppendPartitions(codec.NewValueWriter(), whole, nil).TaggedFields()
		case typeCurrent:
			k.Value = membership.AppendPartitions(codec.NewValueWriter().Int32(epoch).Int32(0).Int8(0), whole, nil).TaggedFields()
		}
	}
	for _, c := range clients {
		c.assigned = whole
	}
	r.failOver()
	beat()
	var assigned []int32
	for _, c := range clients {
		same(t, len(c.assigned[r.topic]), 1)
		assigned = append(assigned, c.assigned[r.topic]...)
	}
	slices.Sort(assigned)
	same(t, fmt.Sprint(assigned), "[0 1 2]")
}

func TestAssignmentIsEvenAndSticky(t *testing.T) {
	for partitions := 1; partitions <= 12; partitions++ {
		topics := map[string][]TopicPartition{}
		for p := range partitions {
			name := members[p%2]
			topics[name] = append(topics[name], TopicPartition{uuid.UUID{name[0]}, int32(p / 2)})
		}
		var previous []membership.Partitions
		for n := 1; n <= 15; n++ {
			next := assign(topics, slices.Repeat([][]string{{"a", "b"}}, n), append(previous, nil))
			loads, readers := make([]int, n), map[TopicPartition]int{}
			for m, set := range next {
				for id, p := range set.All() {
					loads[m]++
					readers[TopicPartition{id, p}]++
					if m < n-1 && !previous[m].Has(id, p) {
						t.Fatalf("%d partitions: member %d gains one when member %d joins", partitions, m, n-1)
					}
				}
			}
			same(t, len(readers), partitions)
			for _, counts := range [][]int{loads, slices.Collect(maps.Values(readers))} {
				same(t, slices.Min(counts) >= max(1, slices.Max(counts)-1), true)
			}
			previous = next
		}
	}
}
