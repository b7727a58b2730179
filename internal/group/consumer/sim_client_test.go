package consumer

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/membership"
	"github.com/karstlog/karst/internal/util/uuid"
)

type protocol int

const (
	incremental protocol = iota // the consumer protocol
	eager
	cooperative
)

// client is one run of a consumer process. As its offset it commits a sequence number that it drew
// when it was assigned the partition, so a later owner always commits a higher one.
type client struct {
	w            *world
	protocol     protocol
	id, instance string
	topics       []string
	byRegex      bool

	epoch    int32
	owned    membership.Partitions
	received membership.Partitions // the assignment that it has yet to act on, at revokeAt
	offsets  map[membership.PartitionKey[uuid.UUID]]int64
	late     *group.CommitRequest // is stuck in the network

	next, revokeAt time.Duration
	lease          time.Duration // the coordinator cannot expire its session before this time
	busy, stopped  bool
	dirty          bool // it must send a full heartbeat, or rejoin
	sync           *group.SyncRequest
	image          uint64 // the metadata image that it last joined with
}

func (w *world) newClient(instance string) *client {
	c := &client{w: w, protocol: w.favored, instance: instance, byRegex: w.rnd.IntN(4) == 0, next: w.upTo(time.Second)}
	if w.rnd.IntN(6) == 0 {
		c.protocol = protocol(w.rnd.IntN(3))
	}
	if c.protocol == incremental {
		c.id = w.fresh()
	}
	c.subscribe()
	c.lose()
	return c
}

func (w *world) fresh() string {
	w.serial++
	return fmt.Sprint("m", w.serial)
}

func (c *client) subscribe() {
	c.topics, c.dirty = [][]string{{"a", "b"}, {"a", "b"}, {"a"}, {"b"}}[c.w.rnd.IntN(4)], true
}

func (c *client) lose() {
	c.epoch, c.owned, c.received, c.dirty, c.offsets = 0, membership.Partitions{}, nil, true, map[membership.PartitionKey[uuid.UUID]]int64{}
}

func (c *client) reading() bool { return c.w.now.Mono < c.lease }

func (c *client) stop(graceful bool) {
	c.stopped = true
	switch {
	case !graceful:
	case c.protocol == incremental && c.instance != "":
		c.call(c.w.request(&HeartbeatRequest{MemberID: c.id, InstanceID: c.instance, Epoch: membership.StaticLeaveEpoch}), nil)
	case c.protocol == incremental:
		c.call(c.w.request(&HeartbeatRequest{MemberID: c.id, Epoch: membership.LeaveEpoch}), nil)
	case c.instance == "":
		c.call(&group.LeaveRequest{Members: []group.LeavingMember{{MemberID: c.id}}}, nil)
	}
}

func (c *client) step() {
	w := c.w
	c.deliverLateCommit()
	switch {
	case c.busy || w.now.Mono < c.next:
	case w.fault("stalled client", 100):
		c.next = w.upTo(2 * simSession)
	case w.fault("new subscription", 100):
		c.subscribe()
	case c.received != nil && w.now.Mono >= c.revokeAt:
		c.dirty = c.dirty || c.protocol == incremental || len(c.owned.Minus(c.received)) > 0
		for id, p := range c.received.Minus(c.owned).All() {
			c.offsets[membership.PartitionKey[uuid.UUID]{Key: id, Partition: p}] = w.serial
		}
		w.serial++
		c.owned, c.received = c.received, nil
		c.checkOwners()
	case len(c.owned) > 0 && w.rnd.IntN(5) == 0:
		c.commit()
	case c.protocol == incremental:
		c.heartbeat()
	case c.received == nil:
		c.classic()
	}
}

func (c *client) checkOwners() {
	for _, other := range c.w.clients {
		if other == c || !c.reading() || !other.reading() {
			continue
		}
		for id, p := range c.owned.All() {
			if other.owned.Has(id, p) {
				c.w.fatalf("%s (epoch %d) and %s (epoch %d) both own %v-%d", c.id, c.epoch, other.id, other.epoch, id, p)
			}
		}
	}
}

// call sends a request of the membership protocol. ok receives the response if there is no error.
func (c *client) call(q group.Request, ok func(group.Response)) {
	w, sent := c.w, c.w.now.Mono
	c.busy = true
	w.send(q, func(a group.Response, err error) {
		if *trace {
			w.t.Logf("%v %v %s %s %v %T: %v %v", w.now.Mono, w.g.Type(), c.instance, c.id, c.topics, q, a, err)
		}
		if w.fault("lost answer", 40) {
			err = errUnavailable
		}
		c.busy = false
		required, needsID := errors.AsType[*group.MemberIDRequiredError](err)
		_, classicHeartbeat := q.(*group.HeartbeatRequest)
		switch {
		case c.stopped:
		case err == nil:
			if c.protocol == incremental || classicHeartbeat {
				c.lease = sent + simSession
			}
			ok(a)
			c.checkOwners()
		case needsID:
			c.id, c.dirty = required.MemberID, true
		case errors.Is(err, errUnavailable):
			c.dirty = c.dirty || !classicHeartbeat
		case errors.Is(err, group.ErrRebalanceInProgress):
			c.dirty = true
		default:
			c.lose()
			if c.protocol != incremental && !errors.Is(err, group.ErrIllegalGeneration) {
				c.id = ""
			}
		}
	})
}

func (c *client) receiveAssignment(assigned membership.Partitions) {
	if c.received == nil {
		c.revokeAt = c.w.upTo(500 * time.Millisecond)
	}
	c.received = assigned
}

func (c *client) heartbeat() {
	h := &HeartbeatRequest{MemberID: c.id, InstanceID: c.instance, Epoch: c.epoch, RebalanceTimeout: -1}
	if c.dirty {
		h.RebalanceTimeout, h.Topics, h.Owned = simRebalance, slices.Clone(c.topics), c.owned.Union(c.received)
		if c.byRegex {
			h.Topics, h.Regex = nil, new(strings.Join(c.topics, "|"))
		}
		if c.instance != "" {
			h.Assignor = new("range")
		}
	}
	c.dirty = false
	c.call(c.w.request(h), func(resp group.Response) {
		a := resp.(*HeartbeatResponse)
		if stored := c.w.storedEpoch(c.id); stored != a.Epoch {
			c.w.fatalf("%s is told epoch %d, and the log has %d", c.id, a.Epoch, stored)
		}
		c.epoch, c.next = a.Epoch, c.w.now.Mono+a.Interval
		if a.Assignment != nil && (c.received != nil || !a.Assignment.Equal(c.owned)) {
			c.receiveAssignment(a.Assignment)
		}
	})
}

func (c *client) classic() {
	w := c.w
	switch q := c.sync; {
	case q != nil:
		c.sync = nil
		c.call(q, func(a group.Response) { c.receiveAssignment(w.assigned(a.(*group.SyncResponse))) })
	case c.dirty || c.image != w.im.Index():
		if c.protocol == eager || !c.reading() {
			c.owned = membership.Partitions{}
		}
		c.dirty, c.image = false, w.im.Index()
		c.call(&group.JoinRequest{
			MemberID: c.id, InstanceID: c.instance, ProtocolType: "consumer", Protocols: w.subscription(c.topics, c.owned, c.epoch),
			SessionTimeout: simSession, RebalanceTimeout: simRebalance, MemberIDSuffix: w.fresh(), RequireKnownMemberID: true,
		}, func(resp group.Response) {
			a := resp.(*group.JoinResponse)
			c.id, c.epoch = a.MemberID, a.Generation
			c.sync = &group.SyncRequest{MemberID: c.id, InstanceID: c.instance, Generation: c.epoch, Assignments: w.lead(a.Members)}
		})
	default:
		c.call(&group.HeartbeatRequest{MemberID: c.id, InstanceID: c.instance, Generation: c.epoch}, func(group.Response) {
			c.next = w.now.Mono + 500*time.Millisecond
		})
	}
}

// lead assigns round-robin. Like a cooperative assignor, it withholds partitions that another member still owns.
func (w *world) lead(members []group.JoinMember) (out []group.Assignment) {
	subscribers, owner := map[string][]int{}, map[group.TopicPartition]int{}
	for i, m := range members {
		var sub kmsg.ConsumerMemberMetadata
		if err := sub.ReadFrom(m.Metadata); err != nil {
			w.fatalf("subscription of %s: %v", m.MemberID, err)
		}
		for _, name := range sub.Topics {
			subscribers[name] = append(subscribers[name], i)
		}
		for _, t := range sub.OwnedPartitions {
			for _, p := range t.Partitions {
				owner[group.TopicPartition{Topic: t.Topic, Partition: p}] = i
			}
		}
	}
	for i, m := range members {
		set := membership.Partitions{}
		for t := range w.im.Topics() {
			for p := range t.Partitions {
				cacheKey, held := owner[group.TopicPartition{Topic: t.Name, Partition: int32(p)}]
				if s := subscribers[t.Name]; len(s) > 0 && s[p%len(s)] == i && (!held || cacheKey == i) {
					set.Add(t.ID, int32(p))
				}
			}
		}
		out = append(out, group.Assignment{MemberID: m.MemberID, Data: w.assignment(set)})
	}
	return out
}

func (c *client) commit() {
	w, ids := c.w, membership.TopicIDs(c.owned)
	t, _ := w.im.TopicByID(ids[w.rnd.IntN(len(ids))])
	p := c.owned[t.ID][w.rnd.IntN(len(c.owned[t.ID]))]
	o := group.OffsetToCommit{
		Topic: t.Name, TopicID: t.ID, Partition: p,
		Offset: c.offsets[membership.PartitionKey[uuid.UUID]{Key: t.ID, Partition: p}],
	}
	q := &group.CommitRequest{
		MemberID: c.id, InstanceID: c.instance, Generation: c.epoch, SupportsMemberEpoch: true, Retention: -1, Offsets: []group.OffsetToCommit{o},
	}
	if c.late == nil && c.protocol == incremental {
		c.late = q
	}
	w.send(q, func(_ group.Response, err error) {
		if *trace {
			w.t.Log(w.now.Mono, "commit", q, err)
		}
		if err != nil {
			return
		}
		w.seen["commit"]++
		if stored, ok := w.g.Offset(t.Name, p); !ok || stored.Offset < o.Offset {
			w.fatalf("commit %v is answered and not stored", o)
		}
	})
}

// deliverLateCommit lets an old commit arrive after the partition's next owner has committed.
func (c *client) deliverLateCommit() {
	if c.late == nil || c.epoch <= c.late.Generation {
		return
	}
	o := c.late.Offsets[0]
	stored, _ := c.w.g.Offset(o.Topic, o.Partition)
	if stored.Offset > o.Offset && slices.ContainsFunc(c.w.clients, func(other *client) bool {
		return other != c && other.reading() && other.owned.Has(o.TopicID, o.Partition)
	}) {
		c.w.seen["late commit"]++
		c.w.send(c.late, func(group.Response, error) {})
		c.late = nil
	}
}
