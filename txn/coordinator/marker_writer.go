package coordinator

import (
	"cmp"
	"errors"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/producer"
	"github.com/karstlog/karst/txn"
)

// MarkerRequest asks a leader to write the markers of a prepared transaction. It is only a hint: the markers' content comes from the
// leader's image, and they are written only while the transaction is at this revision there. So a late or duplicate request cannot
// end the producer's next transaction.
type MarkerRequest struct {
	ID               string // transactional id
	Revision         uint64 // the revision of the prepared transaction
	CoordinatorEpoch int32
	Partitions       []metadata.TxnPartition
}

// OffsetsTopicWriter writes markers to partitions of __consumer_offsets. They go through the group
// coordinator, which must apply them to its state.
type OffsetsTopicWriter interface {
	// OffsetsTopicID returns the id of __consumer_offsets, or zero if this broker does not know the
	// topic.
	OffsetsTopicID() uuid.UUID
	// WriteTxnMarker writes a marker to a partition that this broker leads. done is called once,
	// when the marker is committed or could not be; it must not block.
	WriteTxnMarker(partition int32, b batch.Batch, o replica.TxnMarkerOptions, done func(error))
}

// markerWriter writes the transaction markers of the partitions that this broker leads.
type markerWriter struct {
	self     metadata.BrokerID
	set      *replica.Set
	offsets  OffsetsTopicWriter
	wall     func() time.Time
	quorum   Quorum
	logger   *slog.Logger
	failures *taskhealth.Tracker
	metrics  *metrics

	orphanedAtStartup map[openTxn]bool // see txn.ProducerView.DetectOrphanedTxn; read-only after startup

	mu struct {
		sync.Mutex
		parked  []parkedMarkerRequest // requests for revisions that the local partitions do not know yet
		stopped bool
	}
}

type parkedMarkerRequest struct {
	request MarkerRequest
	done    func([]error)
	until   time.Time
}

const (
	// parkedRequestWait is how long a request for markers waits for the image to be new enough.
	parkedRequestWait = 2 * time.Second
	maxParkedRequests = 10_000
	// markerResponseWait is how long a request for markers waits for them to be committed; after that the
	// coordinator asks again. It is short, because this broker's responses to the coordinator's
	// later requests are queued behind this one.
	markerResponseWait = 100 * time.Millisecond
	// commitWait is how long a marker may take to be on all in-sync replicas.
	commitWait = 5 * time.Second
	// maxMarkerAppendAttempts is how often the append of a marker is tried if concurrent appends
	// keep changing the producer's state in the log.
	maxMarkerAppendAttempts = 8
)

func (m *markerWriter) init(o Options, counted *metrics) {
	m.set, m.offsets, m.wall, m.quorum, m.logger, m.metrics = o.Set, o.Offsets, o.Wall, o.Quorum, o.Logger, counted
	m.self, m.failures, m.orphanedAtStartup = o.BrokerID, o.Failures, map[openTxn]bool{}
}

// WriteMarkers writes the markers of partitions that this broker leads. The caller is the
// transaction coordinator, which may be another broker. done is called once, from any goroutine,
// with a result for each partition; it must not block. A nil result means that the partition's
// marker is committed or no longer needed. A *producer.CoordinatorEpochError means that there is a
// newer coordinator.
func (c *Coordinator) WriteMarkers(m MarkerRequest, done func([]error)) {
	c.marker.serveMarkerRequest(m, done, time.Now().Add(parkedRequestWait))
}

func (m *markerWriter) serveMarkerRequest(q MarkerRequest, done func([]error), until time.Time) {
	t, ok := m.imageFor(q.Partitions).Txn(q.ID)
	if !ok || t.Revision < q.Revision {
		if !m.parkRequest(q, done, until) {
			done(slices.Repeat([]error{ErrNotAvailable}, len(q.Partitions)))
		}
		return
	}
	if t.Revision > q.Revision || len(q.Partitions) == 0 { // already complete
		done(make([]error, len(q.Partitions)))
		return
	}
	w := newMarkerResults(len(q.Partitions), done)
	for i, at := range q.Partitions {
		m.writePartitionMarker(t, q, at, 0, w.callback(i))
	}
}

// imageFor returns the newest image that is in effect for some local partitions: they have the
// roles and settings that it gives them. The replica set publishes an image only after it has
// created and deleted the logs of all topics, and a transaction in other partitions need not wait
// for that.
func (m *markerWriter) imageFor(partitions []metadata.TxnPartition) *metadata.Image {
	newest, applied := m.quorum.Image(), m.set.Image()
	if applied.Index() >= newest.Index() {
		return applied
	}
	sameSettings := func(kind metadata.ResourceType, name string) bool {
		r := metadata.Resource{Type: kind, Name: name}
		return newest.ConfigVersion(r) == applied.ConfigVersion(r)
	}
	same := slices.Equal(newest.Brokers(), applied.Brokers()) && sameSettings(metadata.ResourceBroker, "") &&
		sameSettings(metadata.ResourceBroker, strconv.Itoa(int(m.self)))
	for _, at := range partitions {
		topic, want := partitionOf(newest, at)
		_, have := partitionOf(applied, at)
		same = same && want != nil && have != nil && want.LeaderEpoch == have.LeaderEpoch &&
			want.PartitionEpoch == have.PartitionEpoch && sameSettings(metadata.ResourceTopic, topic)
	}
	if !same {
		return applied
	}
	return newest
}

// parkRequest parks a request until the image is new enough. It checks again afterwards, so that no
// wake-up is lost.
func (m *markerWriter) parkRequest(q MarkerRequest, done func([]error), until time.Time) bool {
	m.mu.Lock()
	ok := !m.mu.stopped && len(m.mu.parked) < maxParkedRequests
	if ok {
		m.mu.parked = append(m.mu.parked, parkedMarkerRequest{q, done, until})
	}
	m.mu.Unlock()
	if t, known := m.imageFor(q.Partitions).Txn(q.ID); ok && known && t.Revision >= q.Revision {
		m.retryParkedRequests()
	}
	return ok
}

// retryParkedRequests retries the parked requests after an image has changed.
func (m *markerWriter) retryParkedRequests() {
	m.mu.Lock()
	parked := m.mu.parked
	m.mu.parked = nil
	m.mu.Unlock()
	now := time.Now()
	for _, e := range parked {
		if now.After(e.until) {
			e.done(slices.Repeat([]error{ErrNotAvailable}, len(e.request.Partitions)))
			continue
		}
		m.serveMarkerRequest(e.request, e.done, e.until)
	}
}

// stop fails the parked requests.
func (m *markerWriter) stop() {
	m.mu.Lock()
	parked := m.mu.parked
	m.mu.parked, m.mu.stopped = nil, true
	m.mu.Unlock()
	for _, e := range parked {
		e.done(slices.Repeat([]error{ErrNotAvailable}, len(e.request.Partitions)))
	}
}

// writePartitionMarker writes the marker of the prepared transaction t, after rewriting any markers
// that were destroyed by a power loss.
func (m *markerWriter) writePartitionMarker(t *metadata.Txn, q MarkerRequest, at metadata.TxnPartition, tries int,
	done func(error),
) {
	l, p, err := m.producerState(t.ID, at, t.ProducerID)
	if err != nil {
		if errors.As(err, new(*metadata.UnknownTopicIDError)) {
			err = nil
		}
		done(err)
		return
	}
	if now, ok := l.Image.Txn(t.ID); !ok || now.Revision != t.Revision {
		done(nil) // completed meanwhile
		return
	}
	again := func(err error) {
		if tries++; tries < maxMarkerAppendAttempts && (err == nil || errors.As(err, new(*producer.TxnChangedError))) {
			m.writePartitionMarker(t, q, at, tries, done)
			return
		}
		done(cmp.Or(err, ErrMarkerNotReplicated))
	}
	if d, lost := l.DecisionOfLostMarker(); lost {
		m.rewriteLostMarker(p, l, d, again)
		return
	}
	switch d, needed := l.PreparedTxnMarker(t); {
	case !needed:
		done(nil)
	case l.HasMarker(d): // a retry: the log already has the marker
		done(checkHighWatermarkPassed(p, l.Guard.Marker))
	default:
		m.write(p, d, &l.Guard, q.CoordinatorEpoch, func(err error) {
			if err == nil || errors.As(err, new(*producer.EpochError)) { // a newer producer has no transaction to end
				done(nil)
				return
			}
			again(err)
		})
	}
}

// checkHighWatermarkPassed returns nil if the high watermark has passed offset.
func checkHighWatermarkPassed(p *replica.Partition, offset int64) error {
	at, err := p.LeaderProgress()
	if err == nil && at.Committed <= offset {
		return ErrMarkerNotReplicated
	}
	return err
}

// producerState returns the state of a producer in a partition that this broker leads. The guard is
// taken before the image is read, so that any later append is detected. The image comes from the
// quorum, because the replica set shows an image only after it has given all partitions their
// roles.
func (m *markerWriter) producerState(
	id string, at metadata.TxnPartition, producerID int64,
) (txn.ProducerView, *replica.Partition, error) {
	p, err := m.set.ByID(at.Topic, at.Partition)
	if err != nil {
		return txn.ProducerView{}, nil, err
	}
	g, err := p.ProducerTxnState(producerID)
	return m.viewOf(id, at, producerID, g), p, err
}

func (m *markerWriter) viewOf(id string, at metadata.TxnPartition, producerID int64, g producer.TxnGuard) txn.ProducerView {
	l := txn.ProducerView{Image: m.quorum.Image(), ID: id, At: at, ProducerID: producerID, Guard: g}
	l.Orphaned = g.First >= 0 && m.isOrphaned(l)
	return l
}

// write appends the marker of a decision, unless the log has changed since g was read.
//
// A log that comes from Apache Kafka may have a coordinator epoch above any term of the metadata
// log. The marker then uses that epoch. That does not weaken fencing, because the marker's content
// comes from this broker's image.
func (m *markerWriter) write(p *replica.Partition, d metadata.TxnDecision, g *producer.TxnGuard, epoch int32,
	done func(error),
) {
	now := m.wall()
	o := replica.TxnMarkerOptions{Epoch: -1, Guard: g, Now: now}
	m.append(p, txn.MarkerBatch(d, epoch, now.UnixMilli()), o, func(err error) {
		fenced, ok := errors.AsType[*producer.CoordinatorEpochError](err)
		if ok && uint64(fenced.Newest) > m.quorum.Term() {
			m.write(p, d, g, fenced.Newest, done)
			return
		}
		m.reportWrite(p, err)
		done(err)
	})
}

// append appends a marker, and calls done once it is committed or could not be.
func (m *markerWriter) append(p *replica.Partition, b batch.Batch, o replica.TxnMarkerOptions, done func(error)) {
	if m.offsets != nil && p.TopicID() == m.offsets.OffsetsTopicID() {
		m.offsets.WriteTxnMarker(p.Index(), b, o, done)
		return
	}
	a, err := p.AppendTxnMarker(b, o)
	if err != nil || a.Committed {
		done(err)
		return
	}
	waitForMarkerCommit(p, a, done)
}

// markerResults collects the results for the partitions of one request, for at most
// markerResponseWait.
type markerResults struct {
	timer *time.Timer
	mu    struct {
		sync.Mutex
		open int
		errs []error
		done func([]error) // nil once it was called
	}
}

func newMarkerResults(partitions int, done func([]error)) *markerResults {
	w := &markerResults{}
	w.mu.open, w.mu.errs, w.mu.done = partitions, slices.Repeat([]error{ErrMarkerNotReplicated}, partitions), done
	w.timer = time.AfterFunc(markerResponseWait, w.respond)
	return w
}

// callback returns the callback for partition i.
func (w *markerResults) callback(i int) func(error) {
	return func(err error) {
		w.mu.Lock()
		if w.mu.done != nil {
			w.mu.errs[i] = err
		}
		w.mu.open--
		last := w.mu.open == 0
		w.mu.Unlock()
		if last {
			w.timer.Stop()
			w.respond()
		}
	}
}

func (w *markerResults) respond() {
	w.mu.Lock()
	errs, done := w.mu.errs, w.mu.done
	w.mu.done = nil
	w.mu.Unlock()
	if done != nil {
		done(errs)
	}
}

// markerCommitWaiter waits for the high watermark to pass a marker.
type markerCommitWaiter struct {
	replica.CommitWait
	part  *replica.Partition
	done  func(error)
	timer *time.Timer
}

func waitForMarkerCommit(p *replica.Partition, a replica.AppendResult, done func(error)) {
	w := &markerCommitWaiter{part: p, done: done}
	w.CommitWait = replica.CommitWait{End: a.Last + 1, Epoch: a.Epoch, Done: w, FailOnExpiredLeadership: true}
	w.timer = time.AfterFunc(commitWait, func() {
		if p.CancelCommitWait(&w.CommitWait) {
			done(ErrMarkerNotReplicated)
		}
	})
	p.AwaitCommit(&w.CommitWait)
}

// Committed implements replica.CommitListener. The marker counts as written even if the ISR has
// shrunk meanwhile.
func (w *markerCommitWaiter) Committed(_ *replica.CommitWait, err error) {
	w.timer.Stop()
	if errors.As(err, new(*replica.NotEnoughReplicasAfterAppendError)) {
		err = nil
	}
	w.done(err)
}

// WriteAdminMarker writes a marker that an administrator has requested, regardless of the
// transaction's state in the image. done is called once, when the marker is committed or has
// failed; it must not block.
func (c *Coordinator) WriteAdminMarker(topic string, partition int32, m batch.TxnMarker, done func(error)) {
	p, err := c.o.Set.Get(topic, partition)
	if err == nil && replica.AsIngester(p).SourceOwnsLog() { // the log of an ingesting partition would silently drop the marker
		err = replica.AsIngester(p).ProduceError()
	}
	if err != nil {
		done(err)
		return
	}
	now := c.o.Wall()
	m.Timestamp = now.UnixMilli()
	c.marker.append(p, batch.EndTxnMarker(m), replica.TxnMarkerOptions{Epoch: -1, Now: now}, done)
}
