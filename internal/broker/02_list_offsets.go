package broker

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/memory"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/storage/commitlog"
)

// ListOffsets, key 2, versions 0-11.
// v0 a list of segment bases
// v1 one offset and its timestamp (KIP-79)
// v2 isolation level (KIP-98)
// v4 leader epoch (KIP-320)
// v7 max timestamp (KIP-734)
// v8 earliest local (KIP-405)
// v9 latest tiered (KIP-1005)
// v10 a timeout for searches in the archive (KIP-1075)
// v11 earliest pending upload (KIP-1023)

// Special timestamps that select an offset instead of a time.
const (
	tsLatest          = -1
	tsEarliest        = -2
	tsMax             = -3 // v7
	tsEarliestLocal   = -4 // v8
	tsLatestTiered    = -5 // v9
	tsEarliestPending = -6 // v11
)

const (
	// searchTimeout is Kafka's default of remote.list.offsets.request.timeout.ms.
	searchTimeout = 30 * time.Second
	// lookupBytes is the memory of one partition in a request that waits for the archive.
	lookupBytes = 400
)

// offsetsAPI looks up offsets and producers of partitions, and deletes records.
type offsetsAPI struct {
	set         *replica.Set
	admin       Admin
	authz       *Authorizer
	afterBackup func(*replica.Partition, func())
}

func (h *offsetsAPI) apis() []protocol.API {
	return []protocol.API{
		protocol.NewAPI(0, 11, h.listOffsets).Sequential(),
		protocol.NewAPI(0, 2, h.deleteRecords),
		protocol.NewAPI(0, 4, h.offsetForLeaderEpoch).Sequential(),
		protocol.NewAPI(0, 0, h.describeProducers).Sequential(),
	}
}

func (h *offsetsAPI) listOffsets(c *protocol.Call, r *kmsg.ListOffsetsRequest) {
	resp := kmsg.NewPtrListOffsetsResponse()
	twice := map[fetchKey]int{}
	var pending replica.UnsyncedWrites
	for i := range r.Topics {
		for j := range r.Topics[i].Partitions {
			topic, q := r.Topics[i].Topic, &r.Topics[i].Partitions[j]
			twice[fetchKey{name: topic, partition: q.Partition}]++
			if p, err := h.set.Get(topic, q.Partition); err == nil && q.Timestamp != tsEarliest {
				pending.Add(p)
			}
		}
	}
	pending.Wait(c.Ctx())
	var slow []offsetLookup
	for i := range r.Topics {
		t := &r.Topics[i]
		out := kmsg.NewListOffsetsResponseTopic()
		out.Topic, out.Partitions = t.Topic, make([]listedOffset, len(t.Partitions))
		denied := h.authz.check(c, acl.Describe, acl.Topic, t.Topic)
		for j := range t.Partitions {
			q := &t.Partitions[j]
			l := offsetLookup{version: r.Version, index: q.Partition, timestamp: q.Timestamp, out: &out.Partitions[j]}
			l.call, l.topic = c, t.Topic
			err := cmp.Or(denied, errDuplicatePartition)
			if denied == nil && twice[fetchKey{name: t.Topic, partition: q.Partition}] == 1 {
				err = l.resolvePartition(h.set, r, t.Topic, q)
			}
			switch {
			case err != nil:
				*l.out = l.errorResult(err)
			case r.Version == 0:
				*l.out = l.emptyResult()
				l.out.OldStyleOffsets = oldStyleOffsets(l.part, l.ends, q)
			case l.searchesArchive():
				slow = append(slow, l)
			default:
				*l.out = l.lookUp(c.Ctx(), c.MemoryBudget())
			}
		}
		resp.Topics = append(resp.Topics, out)
	}
	if len(slow) == 0 {
		c.Reply(resp)
		return
	}
	timeout := searchTimeout
	if r.Version >= 10 && r.TimeoutMillis > 0 {
		timeout = time.Duration(r.TimeoutMillis) * time.Millisecond
	}
	c.ChargeMemory(len(twice) * lookupBytes)
	replyAfterSearches(c, resp, slow, timeout)
}

// replyAfterSearches replies when all lookups have ended, or at the timeout. The connection's next
// requests are served meanwhile.
func replyAfterSearches(c *protocol.Call, resp kmsg.Response, lookups []offsetLookup, timeout time.Duration) {
	for i := range lookups {
		*lookups[i].out = lookups[i].errorResult(errTimedOut)
	}
	c.ReleaseBody()
	ctx, cancel := context.WithTimeout(c.Ctx(), timeout)
	s := &archiveSearches{lookups: lookups, left: len(lookups), ended: cancel}
	budget := c.MemoryBudget()
	for i, l := range lookups {
		l.out = nil // a search may stay queued long after the reply, and must not hold the response
		if err := l.part.QueueSearch(func() { s.recordResult(ctx, i, l.lookUp(ctx, budget)) }); err != nil {
			s.recordResult(ctx, i, l.errorResult(err))
		}
	}
	context.AfterFunc(ctx, func() {
		s.mu.Lock()
		s.lookups = nil
		s.mu.Unlock()
		c.Reply(resp)
	})
}

// archiveSearches holds the lookups of one request that wait for the object store.
type archiveSearches struct {
	mu      sync.Mutex
	lookups []offsetLookup // nil once the response has been sent
	left    int
	ended   func()
}

func (s *archiveSearches) recordResult(ctx context.Context, i int, a listedOffset) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if ctx.Err() == nil {
		*s.lookups[i].out = a
	}
	if s.left--; s.left == 0 {
		s.ended()
	}
}

type listedOffset = kmsg.ListOffsetsResponseTopicPartition

// offsetLookup is one partition of a ListOffsets request.
type offsetLookup struct {
	call      *protocol.Call
	topic     string
	version   int16
	index     int32
	timestamp int64
	out       *listedOffset

	part    *replica.Partition
	ends    replica.OffsetBounds
	visible int64 // the end offset at the client's isolation level
}

func (l *offsetLookup) resolvePartition(set *replica.Set, r *kmsg.ListOffsetsRequest, topic string,
	q *kmsg.ListOffsetsRequestTopicPartition,
) (err error) {
	if err := checkSpecialTimestamp(r.Version, q.Timestamp); err != nil {
		return err
	}
	if l.part, err = set.Get(topic, q.Partition); err != nil {
		return err
	}
	_ = l.part.AwaitLeadershipConfirmed() // ConfirmedOffsetBounds reports the same error, in the right order
	l.ends, err = l.part.ConfirmedOffsetBounds(metadata.LeaderEpoch(q.CurrentLeaderEpoch))
	l.visible = l.ends.HighWatermark
	if r.IsolationLevel == 1 {
		l.visible = l.ends.Stable
	}
	return err
}

// searchesArchive reports whether the lookup is likely to read from the object store.
func (l *offsetLookup) searchesArchive() bool {
	return l.ends.Start < l.ends.LocalStart &&
		(l.timestamp == tsMax || l.timestamp >= 0 && l.timestamp <= l.part.ArchivePointer().NewestMillis)
}

func (l *offsetLookup) emptyResult() listedOffset {
	a := kmsg.NewListOffsetsResponseTopicPartition()
	a.Partition = l.index
	return a
}

func (l *offsetLookup) errorResult(err error) listedOffset {
	a := l.emptyResult()
	a.ErrorCode = l.call.RecordErrorReason(l.topic, listOffsetsCode(err, l.version), err)
	return a
}

// lookUp finds the offset for version 1 and later. Fields stay -1 if no offset is found.
func (l *offsetLookup) lookUp(ctx context.Context, budget *memory.Budget) listedOffset {
	if l.timestamp < 0 && l.timestamp != tsMax {
		return l.lookUpSpecialTimestamp()
	}
	var at commitlog.TimestampOffset
	var found bool
	var err error
	if l.timestamp == tsMax {
		at, found, err = l.part.MaxTimestamp(ctx, budget)
	} else {
		at, found, err = l.part.OffsetForTime(ctx, l.timestamp, l.visible, budget)
	}
	a := l.emptyResult()
	switch {
	case ctx.Err() != nil:
		return l.errorResult(errTimedOut)
	case err != nil:
		return l.errorResult(err)
	case found && at.Offset < l.visible:
		a.Offset, a.Timestamp, a.LeaderEpoch = at.Offset, at.Timestamp, at.Epoch
	case l.ends.HighWatermarkErr != nil:
		return l.errorResult(l.ends.HighWatermarkErr)
	}
	return a
}

// lookUpSpecialTimestamp resolves the special timestamps that need no search, as Kafka's UnifiedLog
// does.
func (l *offsetLookup) lookUpSpecialTimestamp() listedOffset {
	a := l.emptyResult()
	tiered := l.part.Settings().Topic.Archive.Tiered // a backup without tiering is invisible to clients
	switch pointer := l.part.ArchivePointer(); {
	case l.timestamp == tsLatest && l.ends.HighWatermarkErr != nil:
		return l.errorResult(l.ends.HighWatermarkErr)
	case l.timestamp == tsLatest:
		a.Offset, a.LeaderEpoch = l.visible, int32(l.ends.Epoch)
		return a
	case l.timestamp == tsEarliest:
		a.Offset = l.ends.Start
	case l.timestamp == tsEarliestLocal:
		a.Offset = l.ends.LocalStart
	case l.timestamp == tsLatestTiered && tiered && pointer.Exists():
		a.Offset = pointer.End - 1
	case l.timestamp == tsEarliestPending && tiered:
		a.Offset = max(pointer.End, l.ends.Start)
	}
	switch {
	case a.Offset >= l.ends.End:
		a.LeaderEpoch = int32(l.ends.Epoch)
	case a.Offset >= l.ends.Start:
		a.LeaderEpoch = int32(l.part.EpochAt(a.Offset))
	}
	return a
}

// checkSpecialTimestamp rejects a negative timestamp that the request's version does not support.
func checkSpecialTimestamp(version int16, ts int64) error {
	from := int16(0)
	switch {
	case ts >= tsEarliest:
	case ts == tsMax:
		from = 7
	case ts == tsEarliestLocal:
		from = 8
	case ts == tsLatestTiered:
		from = 9
	case ts == tsEarliestPending:
		from = 11
	default:
		return errVersionTooOld
	}
	if version < from {
		return errVersionTooOld
	}
	return nil
}

// oldStyleOffsets returns the result for version 0: the base offsets of segments, newest first. The
// high watermark comes first if all records are older than the requested time. Kafka uses each
// file's modification time; Karst uses its largest timestamp.
func oldStyleOffsets(p *replica.Partition, ends replica.OffsetBounds, q *kmsg.ListOffsetsRequestTopicPartition) []int64 {
	var list []int64
	if q.Timestamp == tsEarliest {
		list = []int64{ends.Start}
	} else {
		whole := true // all segments seen so far are older than the requested time
		if ends.Start < ends.LocalStart {
			list = append(list, ends.Start) // the archive counts as one segment
		}
		for _, s := range p.Segments() {
			if q.Timestamp != tsLatest && s.MaxTimestamp > q.Timestamp {
				whole = false
				break
			}
			list = append(list, max(s.Base, ends.Start))
		}
		if whole && (len(list) == 0 || list[len(list)-1] < ends.HighWatermark) {
			list = append(list, ends.HighWatermark)
		}
		slices.Reverse(list)
	}
	return list[:min(len(list), max(int(q.MaxNumOffsets), 0))]
}
