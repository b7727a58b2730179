package fetcher

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/uuid"
)

const (
	// firstTrustedEpochs is the first version of the Metadata request whose leader epochs are correct
	// during a reassignment (KAFKA-9212). The epochs of an older source are ignored, so that only the
	// comparison of records can detect a divergence.
	firstTrustedEpochs = 9
	// warnInterval is the shortest time between two warnings about one mirror's partitions.
	warnInterval = 30 * time.Second
)

// route is a partition's leader at the source, as the source's metadata names it.
type route struct {
	broker int32
	epoch  int32     // the leader epoch; -1 if the source has none
	id     uuid.UUID // of the topic; zero if the source has none
}

// router finds the leader of each partition at the source, and assigns the partition to the fetch
// session for that leader.
//
// A partition is either waiting in the router or held by one session, never both. Sessions do not
// retry: after any error they hand the partition back, and the router assigns it again after a
// backoff, with fresh metadata. The router also refreshes the metadata of the partitions that
// sessions hold, and recalls those whose leader has changed. Waiting for an error would not be
// enough, because a deposed leader may keep responding to fetches without records.
type router struct {
	source *source
	inbox  *inbox // new partitions, and those that sessions hand back

	// waiting has the partitions that no session holds. The value is the time since which the
	// partition has been missing from the source's metadata, or zero if it is not missing.
	waiting  map[*partition]time.Time
	routes   map[*partition]route // of the partitions that sessions hold
	sessions map[sessionKey]*session
	warnedAt time.Time
}

func newRouter(s *source) *router {
	return &router{
		source: s, inbox: newInbox(),
		waiting: map[*partition]time.Time{}, routes: map[*partition]route{}, sessions: map[sessionKey]*session{},
	}
}

func (r *router) run(ctx context.Context) {
	refreshAt := time.Now().Add(r.source.settings.Refresh)
	for ctx.Err() == nil {
		for p := range r.inbox.take() {
			delete(r.routes, p)
			r.waiting[p] = time.Time{}
		}
		now := time.Now()
		due, next := r.partitionsDueForRetry(now, refreshAt)
		if !now.Before(refreshAt) {
			refreshAt, due = now.Add(r.source.settings.Refresh), r.appendRouted(due)
		}
		if len(due) == 0 {
			timeutil.SleepOrWake(ctx.Done(), r.inbox.wake, next.Sub(now))
			continue
		}
		r.route(ctx, due)
		timeutil.Sleep(ctx.Done(), minBackoff) // partitions handed back meanwhile share the next request
	}
}

// partitionsDueForRetry returns the waiting partitions whose backoff is over, and the time at which
// the next backoff ends, or latest if that is earlier.
func (r *router) partitionsDueForRetry(now, latest time.Time) (due []*partition, next time.Time) {
	next = latest
	for p := range r.waiting {
		switch at := p.retryAt(); {
		case p.ended.Load():
			delete(r.waiting, p)
		case !at.After(now):
			due = append(due, p)
		case at.Before(next):
			next = at
		}
	}
	return due, next
}

// appendRouted appends the partitions that sessions hold to parts, and forgets those that have
// ended.
func (r *router) appendRouted(parts []*partition) []*partition {
	for p := range r.routes {
		if p.ended.Load() {
			delete(r.routes, p)
		} else {
			parts = append(parts, p)
		}
	}
	return parts
}

// route asks the source for the leaders of parts. It assigns the waiting partitions to sessions,
// and recalls from their sessions those that have a new leader or are gone.
func (r *router) route(ctx context.Context, parts []*partition) {
	leaders, err := r.fetchSourceMetadata(ctx, parts)
	now := time.Now()
	for _, p := range parts {
		to, err := leaders.findRoute(p, err)
		if old, routed := r.routes[p]; routed {
			if isGone(err) || err == nil && to != old && (to.epoch >= old.epoch || to.id != old.id) {
				p.moved.Store(true)
				p.notifySession()
			}
		} else if err != nil {
			r.retryOrFail(now, p, err)
		} else {
			r.assign(ctx, p, to)
		}
	}
}

// retryOrFail schedules another attempt for a partition whose leader was not found. If the
// partition has been missing at the source for longer than stale metadata can explain, it fails
// instead.
func (r *router) retryOrFail(now time.Time, p *partition, err error) {
	switch since := r.waiting[p]; {
	case !isGone(err):
		r.waiting[p] = time.Time{}
	case since.IsZero():
		r.waiting[p] = now
	case now.Sub(since) >= r.source.staleMetadataGrace():
		delete(r.waiting, p)
		p.fail(&mirror.Failure{Reason: mirror.FailureSourceDeleted, FromScratch: true, Text: err.Error()})
		return
	}
	p.backOff(now, err)
	r.warn(now, p)
}

// warn logs why a partition keeps failing, unless the mirror has logged a warning within warnInterval.
func (r *router) warn(now time.Time, p *partition) {
	if err := p.persistentError(); err != nil && now.Sub(r.warnedAt) >= warnInterval {
		r.warnedAt = now
		r.source.logger.Warn("mirror failed to copy a partition; retrying",
			"topic", p.key.topic, "partition", p.key.index, "err", err)
	}
}

// assign gives a partition to the session for its leader, and starts that session if it is new.
func (r *router) assign(ctx context.Context, p *partition, to route) {
	clients := r.source.clients
	spread := crc32.ChecksumIEEE([]byte(p.key.topic)) + uint32(p.key.index)
	k := sessionKey{broker: to.broker, client: int(spread % uint32(len(clients))), byName: to.id == uuid.UUID{}}
	s := r.sessions[k]
	if s == nil {
		s = newSession(r.source, k)
		r.sessions[k] = s
		r.source.running.Go(func() { s.run(ctx) })
		r.source.running.Go(func() { s.watchEndOffsets(ctx) })
	}
	r.warn(time.Now(), p)
	delete(r.waiting, p)
	r.routes[p] = to
	replica.AsIngester(p.local).RaiseEpochAbove(metadata.LeaderEpoch(to.epoch))
	p.assignTo(s, to)
	s.inbox.put(p)
}

// sourceTopic is a topic in the source's metadata.
type sourceTopic struct {
	err        error
	id         uuid.UUID
	partitions map[int32]route // by partition number
}

type sourceTopics map[string]sourceTopic

func (r *router) fetchSourceMetadata(ctx context.Context, parts []*partition) (sourceTopics, error) {
	req, topics := kmsg.NewPtrMetadataRequest(), sourceTopics{}
	for _, p := range parts {
		if _, ok := topics[p.key.topic]; !ok {
			topics[p.key.topic] = sourceTopic{err: errors.New("the topic is missing from the source's metadata")}
			req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &p.key.topic})
		}
	}
	resp, err := req.RequestWith(ctx, r.source.clients[0])
	switch {
	case err != nil:
		return nil, fmt.Errorf("failed to fetch metadata from the source: %w", err)
	case len(resp.Brokers) == 0:
		return nil, errors.New("a source broker has no metadata yet")
	case resp.ClusterID != nil && *resp.ClusterID != r.source.clusterID:
		return nil, fmt.Errorf("the source address belongs to cluster %s, not to the mirrored cluster %s",
			*resp.ClusterID, r.source.clusterID)
	}
	for _, t := range resp.Topics {
		if t.Topic == nil {
			continue
		}
		found := sourceTopic{err: kerr.ErrorForCode(t.ErrorCode), id: t.TopicID, partitions: map[int32]route{}}
		for _, p := range t.Partitions {
			if resp.Version < firstTrustedEpochs {
				p.LeaderEpoch = -1
			}
			found.partitions[p.Partition] = route{broker: p.Leader, epoch: p.LeaderEpoch, id: t.TopicID}
		}
		topics[*t.Topic] = found
	}
	return topics, nil
}

var (
	errDeleted  = errors.New("the topic was deleted at the source")
	errReplaced = errors.New("the topic was deleted and created again at the source")
	errNoLeader = errors.New("the partition has no leader on the source")
)

func isGone(err error) bool { return errors.Is(err, errDeleted) || errors.Is(err, errReplaced) }

// findRoute returns a partition's route, or why it has none. failed is the error of the Metadata
// request, if there was one.
func (ts sourceTopics) findRoute(p *partition, failed error) (route, error) {
	t, pinned := ts[p.key.topic], p.topic.view.Load().mirrored.SourceID
	to, exists := t.partitions[p.key.index]
	switch none := (uuid.UUID{}); {
	case failed != nil:
		return to, failed
	case errors.Is(t.err, kerr.UnknownTopicOrPartition):
		return to, errDeleted
	case t.err != nil:
		return to, fmt.Errorf("failed to fetch metadata from the source: %w", t.err)
	case !exists, pinned != none && t.id != none && t.id != pinned:
		return to, errReplaced
	case to.broker < 0:
		return to, errNoLeader
	}
	return to, nil
}
