package consumer

import (
	"encoding/binary"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/membership"
	"github.com/karstlog/karst/internal/util/uuid"
)

var errUnavailable = errors.New("coordinator is not available")

// fixture drives one group as the coordinator does. The test decides when jobs finish, and when
// writes are appended and committed.
type fixture struct {
	t        testing.TB
	im       *metadata.Image
	settings config.GroupConfig
	conf     group.Config
	now      group.ClockReading
	g        *group.Group

	log           []group.Record // committed
	queue, flight []group.Decision
	jobs          []*group.BackgroundJob
	waiting       map[group.CallID]func(group.Response, error)
	tickets       group.CallID
	finished      int // jobs
}

func newFixture(t testing.TB, settings config.GroupConfig) *fixture {
	r := &fixture{t: t, im: metadata.EmptyImage(), settings: settings, conf: group.DefaultConfig(), now: group.ClockReading{Wall: 1e12}}
	r.waiting = map[group.CallID]func(group.Response, error){}
	cluster := Cluster{Image: func() *metadata.Image { return r.im }, Config: func(string) *config.GroupConfig { return &r.settings }}
	r.conf.InitialDelay, r.conf.MinSession, r.conf.Loaders = 0, 0, map[group.Type]group.MembershipLoader{group.TypeConsumer: cluster.LoadGroup}
	r.conf.Image = cluster.Image
	r.apply(metadata.RegisterBroker{Broker: metadata.Broker{ID: 1, Incarnation: uuid.UUID{1}}})
	r.g = r.load()
	return r
}

func (r *fixture) apply(c metadata.Command) {
	im, _, err := r.im.Apply(r.im.Index()+1, c)
	if err != nil {
		r.t.Fatal(err)
	}
	r.im = im
}

// grow adds partitions to a topic, which it creates if necessary.
func (r *fixture) grow(name string, n int) uuid.UUID {
	replicas := slices.Repeat([][]metadata.BrokerID{{1}}, n)
	if t, ok := r.im.Topic(name); ok {
		r.apply(metadata.CreatePartitions{ID: t.ID, Count: int32(len(t.Partitions)), New: replicas})
		return t.ID
	}
	var id uuid.UUID
	binary.BigEndian.PutUint64(id[:], r.im.Index())
	r.apply(metadata.CreateTopic{ID: id, Name: name, Partitions: replicas})
	return id
}

func (r *fixture) load() *group.Group {
	g := group.New("g", &r.conf)
	for _, record := range r.log {
		g.Apply(record)
	}
	g.ResumeAsCoordinator(r.now)
	return g
}

func (r *fixture) failOver() {
	old := r.g
	r.g, r.queue, r.flight, r.jobs = r.load(), nil, nil, nil
	r.take(group.Decision{Replies: old.Close(errUnavailable)})
	if len(r.waiting) > 0 {
		r.t.Fatalf("%d calls were never answered", len(r.waiting))
	}
}

func (r *fixture) send(q group.Request, done func(group.Response, error)) {
	r.tickets++
	r.waiting[r.tickets] = done
	r.take(r.g.Decide(r.now, r.tickets, q))
}

func (r *fixture) take(d group.Decision) {
	if d.Write != 0 {
		r.queue = append(r.queue, d)
	}
	if r.g.PartitionCountsStale() {
		if more := r.g.SyncPartitionCounts(r.now); more.Write != 0 {
			r.queue = append(r.queue, more)
		}
	}
	if d.Job != nil {
		r.jobs = append(r.jobs, d.Job)
	}
	for _, reply := range d.Replies {
		done := r.waiting[reply.Ticket]
		if done == nil {
			r.t.Fatalf("call %d was answered twice", reply.Ticket)
		}
		delete(r.waiting, reply.Ticket)
		done(reply.Response, reply.Err)
	}
}

func shift[T any](list *[]T) T {
	first := (*list)[0]
	*list = (*list)[1:]
	return first
}

func (r *fixture) finishJob() {
	j := shift(&r.jobs)
	j.Run()
	r.finished++
	r.take(r.g.FinishJob(r.now, j))
}

func (r *fixture) rejectWrite() {
	r.take(r.g.OnWriteRejected(r.now, shift(&r.queue).Write, errUnavailable))
	r.queue = slices.DeleteFunc(r.queue, func(d group.Decision) bool { return !r.g.IsWriteInFlight(d.Write) })
}

func (r *fixture) commitWrite() {
	d := shift(&r.flight)
	r.log = append(r.log, d.Records...)
	for _, record := range d.Records {
		if d.Producer != nil {
			r.g.ApplyTxn(d.Producer.ID, record)
		} else {
			r.g.Apply(record)
		}
	}
	r.take(r.g.OnWriteCommitted(r.now, d.Write))
}

func (r *fixture) drain() {
	for len(r.jobs) > 0 {
		r.finishJob()
	}
	for r.flight, r.queue = append(r.flight, r.queue...), nil; len(r.flight) > 0; {
		r.commitWrite()
	}
}

func (r *fixture) advance(d time.Duration) {
	r.now.Mono += d
	r.now.Wall += d.Milliseconds()
	if due, ok := r.g.NextDeadline(); ok && due <= r.now.Mono {
		r.take(r.g.Tick(r.now))
	}
}

func (r *fixture) request(h *HeartbeatRequest) group.Request {
	if h.Permissions.MayDescribe == nil {
		h.Permissions.MayDescribe = func(string) bool { return true }
	}
	q, err := h.ToMembershipRequest(&r.settings.Consumer)
	if err != nil {
		r.t.Fatal(err)
	}
	return q
}

// The classic formats come from franz-go here, so that the tests do not read them with the code that writes them.

func (r *fixture) subscription(topics []string, owned membership.Partitions, generation int32) []group.Protocol {
	m := kmsg.ConsumerMemberMetadata{Version: 3, Topics: topics, Generation: generation, UserData: []byte{byte(r.im.Index())}}
	for _, t := range r.named(owned) {
		m.OwnedPartitions = append(m.OwnedPartitions, kmsg.ConsumerMemberMetadataOwnedPartition(t))
	}
	return []group.Protocol{{Name: "sticky", Metadata: m.AppendTo(nil)}}
}

func (r *fixture) named(set membership.Partitions) (out []kmsg.ConsumerMemberAssignmentTopic) {
	for _, id := range membership.TopicIDs(set) {
		t, _ := r.im.TopicByID(id)
		out = append(out, kmsg.ConsumerMemberAssignmentTopic{Topic: t.Name, Partitions: set[id]})
	}
	return out
}

func (r *fixture) assignment(set membership.Partitions) []byte {
	return (&kmsg.ConsumerMemberAssignment{Topics: r.named(set)}).AppendTo(nil)
}

func (r *fixture) assigned(a *group.SyncResponse) membership.Partitions {
	var in kmsg.ConsumerMemberAssignment
	if err := in.ReadFrom(a.Assignment); err != nil && len(a.Assignment) > 0 {
		r.t.Fatal(err)
	}
	set := membership.Partitions{}
	for _, topic := range in.Topics {
		t, _ := r.im.Topic(topic.Topic)
		set.Add(t.ID, topic.Partitions...)
	}
	return set
}
