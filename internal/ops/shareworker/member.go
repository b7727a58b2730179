// Package shareworker implements a share group member that processes one record at a time, for as
// long as that takes. Join creates a Member, whose methods acquire a Delivery, renew its lock and
// acknowledge it.
//
// The package sends the requests itself, because franz-go's share consumer does not suit long jobs.
// That consumer can prefetch a record, which then waits while other members are idle and uses up a
// delivery attempt. It also releases its locks when a partition's leader changes.
//
// The member fetches from all partitions of its topics, and not only from those assigned to it, so
// that it is never idle while there is a backlog. Leaders do not check the assignment, in Kafka
// either.
package shareworker

import (
	"context"
	"crypto/rand"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/retriable"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/uuid"
)

const (
	// requestTimeout applies to the requests whose timeout does not derive from a record lock.
	requestTimeout = 10 * time.Second
	// retryBackoff is the delay after a failed request.
	retryBackoff = 200 * time.Millisecond
	// leaveTimeout is short, since the brokers also detect a member that disappears without
	// leaving.
	leaveTimeout = 3 * time.Second
)

// The epochs that open and close a membership or a share session.
const (
	openEpoch  = 0
	closeEpoch = -1
)

type partition struct {
	topic [16]byte
	index int32
}

// Member is a member of a share group. It is not safe for concurrent use.
type Member struct {
	cl           *kgo.Client
	decompressor kgo.Decompressor
	group, id    string
	topics       []string
	stop         context.CancelFunc
	heartbeats   sync.WaitGroup
	coordinator  *kgo.Broker // nil if unknown; used only by heartbeat

	names    map[[16]byte]string // of the topics
	leaders  map[partition]int32
	byLeader map[int32][]partition
	stale    bool // a request has failed, or a partition may be missing from leaders
	lookedUp time.Time
	sessions map[int32]*session
	last     int32 // the broker of the last fetch
	turnEnds time.Time
	empty    int         // fetches since the last record
	acquired []*Delivery // more than one only if a broker does not enforce MaxRecords

	mu           sync.Mutex
	assigned     []partition
	newEpoch     bool  // since the leaders were last used; added partitions cause one
	heartbeatErr error // of the last heartbeat
}

// Join creates a member, which joins its group in the background and stays until Leave.
func Join(ctx context.Context, c ops.Client, group string, topics []string) (*Member, error) {
	id, err := uuid.New(rand.Reader)
	if err != nil {
		return nil, err
	}
	// A job whose lock cannot be renewed leaves its connection idle, and must not lose it.
	cl, err := c.Derive(kgo.ConnIdleTimeout(15 * time.Minute))
	if err != nil {
		return nil, err
	}
	topics = slices.Compact(slices.Sorted(slices.Values(topics)))
	m := &Member{cl: cl, group: group, id: id.String(), topics: topics, sessions: map[int32]*session{}}
	m.decompressor = kgo.DefaultDecompressor()
	ctx, m.stop = context.WithCancel(context.WithoutCancel(ctx))
	m.heartbeats.Go(func() { m.heartbeatLoop(ctx) })
	return m, nil
}

// Leave releases the member's records, and leaves the group.
func (m *Member) Leave(ctx context.Context) {
	m.stop()
	m.heartbeats.Wait()
	ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
	defer cancel()
	_, _ = m.heartbeat(ctx, closeEpoch)
	m.cl.Close() // the share sessions end with their connections
}

func (m *Member) heartbeatLoop(ctx context.Context) {
	epoch, misses, backoff := int32(openEpoch), 0, timeutil.Backoff{First: retryBackoff / 2, Max: time.Second}
	for delay := time.Duration(0); timeutil.Sleep(ctx.Done(), delay); {
		resp, err := m.heartbeat(ctx, epoch)
		delay, misses = backoff.Delay(misses), misses+1
		m.mu.Lock()
		m.heartbeatErr = operr.Wrap("group "+m.group, err)
		switch {
		case err == nil:
			m.newEpoch = m.newEpoch || resp.MemberEpoch != epoch
			epoch = resp.MemberEpoch
			if resp.Assignment != nil {
				m.assigned = partitionsOf(resp.Assignment)
			}
			if len(m.assigned) > 0 {
				delay, misses = max(retryBackoff, time.Duration(resp.HeartbeatIntervalMillis)*time.Millisecond), 0
			}
		case epoch != openEpoch && (retriable.IsCommitError(err) || errors.Is(err, kerr.GroupIDNotFound)):
			epoch, m.assigned, m.heartbeatErr = openEpoch, nil, nil // the group has dropped the member
		}
		m.mu.Unlock()
	}
}

func (m *Member) heartbeat(ctx context.Context, epoch int32) (*kmsg.ShareGroupHeartbeatResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	// The response to a heartbeat that lists the topics always has the assignment, so a lost
	// response does no harm.
	req := &kmsg.ShareGroupHeartbeatRequest{
		GroupID: m.group, MemberID: m.id, MemberEpoch: epoch, SubscribedTopicNames: m.topics,
	}
	if rack, _ := m.cl.OptValue(kgo.Rack).(string); rack != "" {
		req.RackID = &rack
	}
	if epoch == closeEpoch { // only then does the client follow a coordinator that has moved
		return req.RequestWith(ctx, m.cl)
	}
	if m.coordinator == nil {
		found := kadm.NewClient(m.cl).FindGroupCoordinators(ctx, m.group)[m.group]
		if found.Err != nil {
			return nil, found.Err
		}
		m.coordinator = m.cl.Broker(int(found.NodeID))
	}
	resp, err := req.RequestWith(ctx, m.coordinator)
	if err == nil {
		err = operr.FromCode(resp.ErrorCode, resp.ErrorMessage)
	}
	if err != nil {
		m.coordinator = nil
	}
	return resp, err
}

func partitionsOf(a *kmsg.ShareGroupHeartbeatResponseAssignment) (partitions []partition) {
	for _, t := range a.TopicPartitions {
		for _, index := range t.Partitions {
			partitions = append(partitions, partition{t.TopicID, index})
		}
	}
	return partitions
}

// RetriableError returns the current error after which the member keeps retrying, or nil if there
// is none.
func (m *Member) RetriableError() error {
	for broker := range m.partitionsByLeader() {
		if err := m.session(broker).failure; err != nil {
			return err
		}
	}
	return m.groupError()
}

func (m *Member) groupError() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.heartbeatErr
}

// isPermanent reports whether every retry would fail with the same error. UNKNOWN_SERVER_ERROR is
// not permanent, because a broker returns it while a share partition has no state.
func isPermanent(err error) bool {
	switch code, _ := errors.AsType[*kerr.Error](err); code {
	case kerr.UnknownServerError, kerr.ShareSessionNotFound, kerr.InvalidShareSessionEpoch, kerr.FencedLeaderEpoch:
		return false
	}
	return err != nil && !retriable.IsPollError(&kgo.ErrGroupSession{Err: err})
}

// partitionsByLeader returns the partitions to fetch from. There are none while the member has no
// assignment, because the group may not have its start offsets yet.
func (m *Member) partitionsByLeader() map[int32][]partition {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.assigned) == 0 {
		return nil
	}
	m.stale, m.newEpoch = m.stale || m.newEpoch, false
	for _, p := range m.assigned {
		if _, ok := m.leaders[p]; !ok {
			m.stale = true
		}
	}
	return maps.Clone(m.byLeader)
}

// findLeaders refreshes the partition leaders if they may be stale. If that fails, it keeps the
// known ones.
func (m *Member) findLeaders(ctx context.Context, timeout time.Duration) {
	if !m.stale || time.Since(m.lookedUp) < retryBackoff {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	req := &kmsg.MetadataRequest{}
	for _, name := range m.topics {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	resp, err := req.RequestWith(ctx, m.cl)
	m.lookedUp = time.Now()
	if err != nil {
		return
	}
	m.stale, m.names, m.leaders = false, map[[16]byte]string{}, map[partition]int32{}
	m.byLeader = map[int32][]partition{}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			if p.Leader < 0 || t.Topic == nil {
				m.stale = true
				continue
			}
			led := partition{t.TopicID, p.Partition}
			m.names[t.TopicID], m.leaders[led] = *t.Topic, p.Leader
			m.byLeader[p.Leader] = append(m.byLeader[p.Leader], led)
		}
	}
}
