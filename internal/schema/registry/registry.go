// Package registry runs the schema registry in a broker. Package state implements the registry's
// rules, and package routes its REST API.
//
// The state is built by replaying one compacted partition. The partition's leader is the only
// writer, so the leader epoch fences writes as it does for any producer. The broker that receives a
// request brings its local copy up to the leader's high watermark, checks the user's permissions,
// and then responds or forwards the change to the leader. All of that runs on the request's
// goroutine; the registry has no goroutines of its own.
//
// The topic uses Confluent's format, so an imported or mirrored topic is served with the same ids,
// and another registry can take it over again. The replay parses no schema, and the state's lock
// covers only lookups, so loading is fast and a slow compatibility check blocks no other request.
//
// Except for a lookup by id that finds its schema, every request makes the leader verify that it is
// still the leader. A leader that has just been partitioned from the cluster would otherwise return
// 404 for an acknowledged schema. The first write after a restore or after the end of a mirror
// skips 10,000 ids, because clients may have cached ids that were assigned in the lost records.
package registry

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/schema/registry/state"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/security/audit"
	"github.com/karstlog/karst/internal/util/memory"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/errorstats"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const (
	// leaderTimeout is how long a request waits for the leader of the registry's topic.
	leaderTimeout = 10 * time.Second
	// shortLeaderTimeout is how long a request waits for the leader if a stale copy can serve it.
	shortLeaderTimeout = time.Second
	maxBackoff         = 50 * time.Millisecond

	codeCredentialsRevoked = 40101
)

// TopicAdmin creates the registry's topic and sets whether Karst owns it. cluster.RegistryTopic
// implements it.
type TopicAdmin interface {
	Create(ctx context.Context) error
	SetOwned(ctx context.Context, owned, dryRun bool) error
}

// Options holds the components of a broker that the registry uses.
type Options struct {
	Self      metadata.BrokerID
	Topic     string // karst.registry.topic
	ClusterID func() string
	Replicas  *replica.Set
	Topics    TopicAdmin
	// Barrier returns when Replicas has applied everything that the metadata log contained at the
	// time of the call.
	Barrier func(context.Context) error
	Layers  func() config.Layers
	// Peers must use a separate connection for each call, because the handlers block.
	Peers wire.Caller
	// Groups visits the groups that this broker coordinates.
	Groups func(func(*group.Group)) error

	// RevokedAt returns the time of a principal's last revocation in the newest metadata.
	RevokedAt func(principal string) int64

	Authorize   func(acl.Request) acl.Decision
	Audit       *audit.Logger        // may be nil
	ErrorStats  *errorstats.Counters // may be nil
	RecordEvent func(kctlmsg.Event)  // adds a change to the event history; may be nil
	Memory      *memory.Budget
	Wall        func() time.Time
	Logger      *slog.Logger
	Failures    *taskhealth.Tracker
	Registry    prometheus.Registerer
}

// Service is the registry of one broker.
type Service struct {
	o       *Options
	copy    *localCopy
	leader  *leaderClient
	calls   atomic.Int64
	refresh refreshLimiter
}

// New returns the registry of this broker. It starts no goroutine, and does not read the topic yet.
func New(o Options) *Service {
	s := &Service{o: &o}
	s.leader = &leaderClient{o: s.o}
	s.copy = &localCopy{leader: s.leader, readLock: make(tasks.Semaphore, 1)}
	s.leader.local = &leader{o: s.o, copy: s.copy, writeLock: make(tasks.Semaphore, 1)}
	o.Registry.MustRegister(s)
	return s
}

// PeerAPIs returns the routes for the cluster port.
func (s *Service) PeerAPIs() []protocol.API {
	l := s.leader.local
	return []protocol.API{
		wire.ReadSchemasRPC.Handler(func(c *protocol.Call, q *wire.PbSchemaRead) {
			c.ReleaseBody()
			ctx, cancel := context.WithTimeout(c.Ctx(), leaderTimeout)
			defer cancel()
			wire.ReadSchemasRPC.Reply(c, l.read(ctx, q, nil))
		}),
		wire.WriteSchemasRPC.Handler(func(c *protocol.Call, q *wire.PbSchemaWrite) {
			c.ReleaseBody()
			wire.WriteSchemasRPC.Reply(c, l.write(c.Ctx(), q))
		}),
		wire.SchemaRegistryGroupsRPC.Handler(func(c *protocol.Call, _ *emptypb.Empty) {
			wire.SchemaRegistryGroupsRPC.Reply(c, s.localRegistryGroups())
		}),
	}
}

// catchUpWithLeader is localCopy.catchUpWithLeader with retries.
func (s *Service) catchUpWithLeader(ctx context.Context, strict bool) (now *snapshot, err error) {
	err = retry(ctx, func() (err error) {
		now, err = s.copy.catchUpWithLeader(ctx, strict)
		return err
	})
	return now, err
}

// retry repeats f until it returns nil or a *state.Error. If ctx ends first, it returns error code
// 50003 with the last error that ctx did not cause. It never returns 404 in that case, which
// clients would treat as definitive.
func retry(ctx context.Context, f func() error) error {
	var cause error
	backoff := timeutil.Backoff{First: time.Millisecond, Max: maxBackoff}
	for n := 0; ; n++ {
		err := f()
		if _, final := errors.AsType[*state.Error](err); final || err == nil {
			return err
		}
		if cause == nil || ctx.Err() == nil {
			cause = err
		}
		if ctx.Err() != nil || !timeutil.Sleep(ctx.Done(), backoff.Delay(n)) {
			return state.Errorf(state.CodeNoLeader, "The registry is unavailable: %v", cause)
		}
	}
}
