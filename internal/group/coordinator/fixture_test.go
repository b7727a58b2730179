package coordinator

import (
	"crypto/rand"
	"log/slog"
	"maps"
	"sync/atomic"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/replica/replicatest"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/storage"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
)

// limit is a generous timeout, for busy machines.
const limit = time.Minute

// fixture is a coordinator with in-memory logs. The test changes the metadata directly. With
// durable topics, it advances the high watermark by calling sync.
type fixture struct {
	*Coordinator
	t    *testing.T
	dirs *storage.Dirs
	set  *replica.Set
	im   *metadata.Image
	feed replicatest.Updates
	wall atomic.Int64 // milliseconds
	jump atomic.Int64 // milliseconds by which the wall clock is wrong
	stop func()
}

type fixtureOptions struct {
	durable bool // __consumer_offsets is committed when it is synced
	conf    func(*config.Groups)
	configs map[string]string
	static  map[string]string // nil: offsets expire after an hour
}

func newFixture(t *testing.T, o fixtureOptions) *fixture {
	t.Helper()
	r := &fixture{t: t, im: metadata.EmptyImage(), feed: make(replicatest.Updates, 100)}
	r.wall.Store(1_700_000_000_000)
	r.dirs = replicatest.OpenDirs(t, storage.DirsOptions{
		OnSynced: func(l *commitlog.Log, _ int64) { r.set.OnLogSynced(l) },
	})
	if o.static == nil {
		o.static = map[string]string{"offsets.retention.minutes": "60"}
	}
	static := replicatest.CacheDurabilitySettings()
	maps.Copy(static, o.static)
	r.set = replica.NewSet(replica.Options{
		BrokerID: 1, Dirs: r.dirs, Logger: slog.New(slog.DiscardHandler), Static: static,
	})
	r.register()
	configs := map[string]string{"cleanup.policy": "compact"}
	if o.durable {
		configs["karst.durability"] = "fsync"
	}
	maps.Copy(configs, o.configs)
	r.topic(OffsetsTopic, 1, configs)
	r.topic("t", 4, nil)
	c := config.Groups{
		MinSession: time.Millisecond, MaxSession: time.Hour, MaxSize: 100, MaxMetadataBytes: 4096,
		RetentionCheck: time.Hour, CommitTimeout: time.Hour, LoadBufferBytes: 200, Partitions: 1,
	}
	if o.conf != nil {
		o.conf(&c)
	}
	r.Coordinator = New(Options{
		BrokerID: 1, Set: r.set, Config: c, Subscribe: func() replica.Subscription { return r.feed },
		Failures: taskhealth.NewTracker(),
		Wall:     func() time.Time { return time.UnixMilli(r.wall.Load() + r.jump.Load()) },
		Cutoff:   func(term time.Duration) time.Time { return time.UnixMilli(r.wall.Load()).Add(-term) },
	})
	r.run()
	t.Cleanup(func() {
		r.stop()
		_ = r.dirs.Close()
	})
	return r
}

// run starts the coordinator; r.stop ends it.
func (r *fixture) run() { r.stop = testkit.Run(r.t, r.Run) }

func (r *fixture) apply(c metadata.Command) {
	r.t.Helper()
	u := replicatest.Apply(r.t, r.im, r.set, c)
	r.im = u.Image
	r.feed <- u
}

// register registers the broker again. It then leads the same partitions in a new leader epoch.
func (r *fixture) register() {
	r.apply(metadata.RegisterBroker{Broker: metadata.Broker{ID: 1, Incarnation: newID(r.t)}})
}

func (r *fixture) topic(name string, partitions int, configs map[string]string) uuid.UUID {
	c := metadata.CreateTopic{ID: newID(r.t), Name: name, Configs: configs}
	for range partitions {
		c.Partitions = append(c.Partitions, []metadata.BrokerID{1})
	}
	r.apply(c)
	return c.ID
}

// log is the log of the offsets topic.
func (r *fixture) log() *commitlog.Log {
	l, ok := r.dirs.Get(files.TopicPartition{Topic: OffsetsTopic})
	if !ok {
		r.t.Fatal("no log")
	}
	return l
}

// sync lets the high watermark of a durable offsets topic pass what was appended.
func (r *fixture) sync() {
	r.t.Helper()
	if err := r.log().Sync(); err != nil {
		r.t.Fatal(err)
	}
	r.set.OnLogSynced(r.log())
}

// callResult is the outcome of a call.
type callResult struct {
	group.Response
	err error
}

// begin starts a call, and returns the channel that receives its result.
func (r *fixture) begin(id string, q group.Request) chan callResult {
	out := make(chan callResult, 2)
	r.Call(id, q, func(a group.Response, err error) { out <- callResult{a, err} })
	return out
}

// callWhenLoaded retries a call until the coordinator is loaded, and waits for the result.
func (r *fixture) callWhenLoaded(id string, q group.Request) callResult {
	r.t.Helper()
	r.waitActive()
	return r.wait(r.begin(id, q))
}

func (r *fixture) wait(c chan callResult) callResult {
	r.t.Helper()
	select {
	case a := <-c:
		return a
	case <-time.After(limit):
		r.t.Fatal("no answer")
		return callResult{}
	}
}

// wantPending fails the test if the call already has a result.
func (r *fixture) wantPending(what string, c chan callResult) {
	r.t.Helper()
	select {
	case a := <-c:
		r.t.Fatalf("%s: answered %+v, %v", what, a.Response, a.err)
	default:
	}
}

// waitActive waits until groups are served in the newest epoch.
func (r *fixture) waitActive() {
	r.t.Helper()
	r.eventually("the partition is loaded", func() bool { return r.WithGroup("g", func(*group.Group) {}) == nil })
}

func (r *fixture) eventually(what string, ok func() bool) {
	r.t.Helper()
	testkit.Eventually(r.t, what, ok)
}

// offset is the committed offset of t-0; -1: none.
func (r *fixture) offset(id string) int64 {
	r.t.Helper()
	at := int64(-1)
	err := r.WithGroup(id, func(g *group.Group) {
		if o, ok := g.Offset("t", 0); ok {
			at = o.Offset
		}
	})
	if err != nil {
		r.t.Fatal(err)
	}
	return at
}

func (r *fixture) state(id string) (st group.State, members int) {
	if err := r.WithGroup(id, func(g *group.Group) { st, members = g.State(), g.MemberCount() }); err != nil {
		r.t.Fatal(err)
	}
	return st, members
}

// commit returns a commit of t-0 by a non-member.
func commit(offset int64) *group.CommitRequest {
	return &group.CommitRequest{Generation: -1, Retention: -1, Offsets: []group.OffsetToCommit{{Topic: "t", Offset: offset, LeaderEpoch: -1}}}
}

// join returns the JoinGroup request of an old client, which needs no second request for its member
// id.
func join(member string) *group.JoinRequest {
	return &group.JoinRequest{
		MemberID: member, ClientID: "c", ProtocolType: "consumer", Protocols: []group.Protocol{{Name: "range", Metadata: []byte("m")}},
		SessionTimeout: time.Minute, RebalanceTimeout: time.Minute, MemberIDSuffix: "fresh",
	}
}

// stable creates a group with one member and its assignment, and returns the member's JoinGroup
// response.
func (r *fixture) stable(id string, j *group.JoinRequest) *group.JoinResponse {
	r.t.Helper()
	a := r.callWhenLoaded(id, j)
	if a.err != nil {
		r.t.Fatal(a.err)
	}
	joined := a.Response.(*group.JoinResponse)
	s := r.begin(id, &group.SyncRequest{
		MemberID: joined.MemberID, Generation: joined.Generation,
		Assignments: []group.Assignment{{MemberID: joined.MemberID, Data: []byte("all")}},
	})
	if a := r.wait(s); a.err != nil || string(a.Response.(*group.SyncResponse).Assignment) != "all" {
		r.t.Fatalf("sync: %+v %v", a.Response, a.err)
	}
	return joined
}

func newID(t testing.TB) uuid.UUID {
	t.Helper()
	id, err := uuid.New(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	return id
}
