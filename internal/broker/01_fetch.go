package broker

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol"
)

// Fetch, key 1, versions 0-18. The handler responds immediately if min bytes are available, a
// partition has an error or max wait is 0. Otherwise the fetch parks, like a delayed fetch in
// Kafka's purgatory: one replica.FetchWaiter watches all its partitions until the deadline, and the
// fetch reads again when it is woken.
//
// All bytes in the logs count as available, including those that do not fit into this response. As
// in Kafka, records in a later segment or in the archive always satisfy min bytes; archived records
// wake the fetch once they are loaded. Records that must be read from disk may be throttled; see
// fetch_cold_read_quota.go.
//
// v0-v1 message sets of magic 0
// v2-v3 message sets of magic 1 (KIP-31, KIP-32)
// v3 max bytes, which the first batch may exceed (KIP-74)
// v4 isolation level (KIP-98)
// v7 sessions (KIP-227)
// v9 leader epoch (KIP-320)
// v11 rack (KIP-392)
// v12 diverging epoch instead of OffsetForLeaderEpoch (KIP-595)
// v13 topic ids (KIP-516)
// v16 leader hints (KIP-951)

// fetchAPI handles the Fetch requests of clients.
type fetchAPI struct {
	set      *replica.Set
	hint     leaderHint
	sessions *sessionCache
	metrics  *metrics
	authz    *Authorizer
	quotas   *Quotas
	maxBytes int // fetch.max.bytes: caps a response, whatever the client requests

	converting    *conversionMemoryGauge
	parked        atomic.Int64  // partitions of all parked fetches
	checkInterval time.Duration // how often a parked fetch checks that its connection is open
	pool          *sync.Pool
}

func (h *fetchAPI) apis() []protocol.API {
	return []protocol.API{protocol.NewFetchAPI(0, 18, h.fetch)}
}

func (h *fetchAPI) fetch(c *protocol.Call, r *protocol.FetchRequest) {
	f := h.pool.Get().(*fetch)
	f.initFromRequest(h, c, r)
	if err := f.openSession(r); err != nil {
		c.ReplyFetch(&protocol.FetchResponse{ErrorCode: codeOf(err)})
		f.recycle()
		return
	}
	c.ReleaseRequest()
	f.resume()
}

// fetch is a Fetch request in flight. It returns to the pool once the response has been sent and
// its timer can no longer fire.
type fetch struct {
	api            *fetchAPI
	call           *protocol.Call
	version        int16
	minBytes       int
	maxBytes       int
	deadline       time.Time
	committed      bool // isolation level read_committed
	follower       bool // the request has a replica id
	allowFollowers bool // the client can fetch from followers
	throttled      bool // the client is over its quota and gets no records
	rack           string
	session        *session
	full           bool // the response includes unchanged partitions too

	mu               sync.Mutex // serializes the attempts to read and respond
	finished         bool       // the response was sent, or the connection is closed
	topics           []fetchTopic
	items            []fetchItem
	reads            []fetchRead // backing array of the items' reads in this attempt
	wait             replica.FetchWaiter
	timer            *time.Timer
	timerStarted     bool // the timer was started for this request
	parkedPartitions int  // how many partitions this fetch has added to fetchAPI.parked
	out              fetchResponse
	// replayThrottled is set once the fetch has had to wait solely because of the limit on disk
	// reads, karst.replay.bytes.per.second.
	replayThrottled bool

	converting conversionReservation
}

// fetchTopic identifies a topic by name or by id, like fetchKey.
type fetchTopic struct {
	name string
	id   uuid.UUID
}

// fetchItem is one partition of a fetch. A client without a session lists thousands of partitions
// in every request, and their cost is dominated by memory accesses. An item therefore holds only
// what an idle partition (one with nothing new) needs. The other partitions also get a fetchRead.
type fetchItem struct {
	fetchPosition
	topic     int32 // index in fetch.topics, shared by adjacent items of a topic
	partition int32
	epoch     metadata.LeaderEpoch // part's leader epoch, from before the read
	seen      int64                // part's counter of readable bytes, from before the read
	part      *replica.Partition
	member    *sessionPartition            // the partition's entry in the fetch session; nil without a session
	offsets   replica.IdlePartitionOffsets // of an idle partition

	*fetchRead // nil if the partition is idle, and between attempts
}

// fetchRead is the outcome of one attempt for a partition that is not idle.
type fetchRead struct {
	err error
	res replica.ReadResult
}

func (it *fetchItem) idle() bool { return it.fetchRead == nil }

// dropRead releases the outcome of the last attempt.
func (it *fetchItem) dropRead() {
	if !it.idle() {
		it.res.Slice.Release()
		it.fetchRead = nil
	}
}

// beginRead allocates the item's fetchRead, unless it already has one.
func (f *fetch) beginRead(it *fetchItem) {
	if it.idle() {
		f.reads = append(f.reads, fetchRead{})
		it.fetchRead = &f.reads[len(f.reads)-1]
	}
}

// snapshotState records the partition's readable bytes and leader epoch. It must precede each read,
// so that waitForMoreBytes misses no change that happens after the read.
func (it *fetchItem) snapshotState() {
	it.seen = it.part.ReadableBytes()
	_, it.epoch = it.part.Leader()
}

func newFetch() any {
	f := &fetch{}
	f.wait.Wake = func() { f.call.RunAsync(f.resume) }
	return f
}

// connectionCheckInterval is the default of fetchAPI.checkInterval. Tests use other intervals.
const connectionCheckInterval = 5 * time.Second

func (f *fetch) initFromRequest(h *fetchAPI, c *protocol.Call, r *protocol.FetchRequest) {
	f.api, f.call, f.version = h, c, c.Version()
	f.maxBytes = h.maxBytes
	allowed, throttled := h.quotas.fetchAllowance(c, h.maxBytes)
	f.throttled = throttled
	if throttled || f.version >= 3 { // older versions would get stuck at a batch above the limit
		f.maxBytes = min(allowed, max(int(r.MaxBytes), 0))
	}
	if f.version <= lastDownConvertedVersion {
		f.maxBytes = min(f.maxBytes, maxInMemoryResponseBytes(c.MemoryBudget()))
	}
	f.minBytes = min(int(r.MinBytes), f.maxBytes)
	f.deadline = c.ReceivedAt().Add(r.MaxWait)
	f.committed = r.Isolation == 1
	f.follower = r.ReplicaID >= 0
	f.allowFollowers, f.rack = f.version >= 11, r.Rack
	f.wait.AllowFollower = f.allowFollowers
	f.session, f.full, f.finished, f.timerStarted, f.replayThrottled = nil, true, false, false, false
}

// resume reads the partitions, and then responds or parks the fetch again. It runs on the
// connection's goroutines: first from the handler, and then after every wake-up.
func (f *fetch) resume() {
	f.mu.Lock()
	reuse := !f.finished && f.readAndRespondOrPark()
	f.mu.Unlock()
	if reuse {
		f.recycle()
	}
}

// readAndRespondOrPark reads the partitions once, and then responds or parks. It reports whether
// the response was sent and f may be reused.
func (f *fetch) readAndRespondOrPark() (reuse bool) {
	f.wait.RemoveFromPartitions()
	bytes, due, replay := f.readUnderReplayQuota()
	if !f.timerStarted && !replay.held && f.awaitPendingWrites() {
		bytes, due, replay = f.readUnderReplayQuota()
	}
	if replay.held {
		f.respondWithin(replay.maxDelay)
	}
	missing := f.missingBytes(bytes)
	if !due && missing > 0 && len(f.items) > 0 && time.Now().Before(f.deadline) && f.mayPark() {
		f.replayThrottled = replay.held && replay.onlyReplays
		f.waitForMoreBytes(missing)
		return false
	}
	f.markFinished()
	f.api.quotas.chargeFetchedBytes(f.call, bytes)
	f.call.CountConsumed(bytes)
	if f.version <= lastDownConvertedVersion && bytes > 0 {
		f.beginConversion(bytes, typicalRecordBytes)
		defer f.endConversion()
	}
	resp := f.buildResponse()
	if f.replayThrottled && replay.onlyReplays {
		resp.ThrottleTime = min(time.Since(f.call.ReceivedAt()), maxColdReadDelay)
	}
	f.call.ReplyFetch(resp)
	return !f.timerStarted || f.timer.Stop()
}

// missingBytes returns how many bytes must arrive before another attempt can reach min bytes, after
// one that has read the given number. The fetch has enough if the result is not positive.
func (f *fetch) missingBytes(read int) int {
	if read >= f.minBytes || f.minBytes == 1 {
		return f.minBytes - read
	}
	missing, openTxn := f.minBytes, false
	for i := 0; i < len(f.items) && missing > 0; i++ {
		it := &f.items[i]
		if it.idle() {
			openTxn = openTxn || it.offsets.StableOffset < it.offsets.HighWatermark
			continue
		}
		openTxn = openTxn || it.res.StableOffset < it.res.HighWatermark
		if read > 0 { // after an empty response, the client would only ask again
			missing -= it.res.Available
		}
	}
	if f.committed && openTxn { // a small marker may release any number of records
		return min(missing, 1)
	}
	return missing
}

// readUnderReplayQuota calls readPartitions under the rate limit for replays (reads from the disk),
// if there is one.
func (f *fetch) readUnderReplayQuota() (bytes int, due bool, replay replayOutcome) {
	r := f.api.quotas.coldReadLimiter(f.call)
	if r == nil {
		f.readIdlePartitions()
		bytes, due = f.readPartitions(nil)
		return bytes, due, replay
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range f.items {
		f.beginRead(&f.items[i])
		_ = f.findPartition(&f.items[i]) // readPartitions finds the error again
	}
	r.beginFetchAttempt(f.items, time.Now())
	bytes, due = f.readPartitions(r)
	replay = r.endFetchAttempt()
	return bytes, due || replay.served, replay
}

// respondWithin moves the deadline to at most d from now.
func (f *fetch) respondWithin(d time.Duration) {
	if at := time.Now().Add(d); at.Before(f.deadline) {
		f.deadline = at
		if f.timerStarted && f.timer.Stop() { // otherwise onTimer is about to run, and sets the timer
			f.timer.Reset(d)
		}
	}
}

// idleChunkSize is how many partitions readIdlePartitions processes at a time. The data that it
// loads for them must stay in the L1 cache until it is used.
const idleChunkSize = 32

// readIdlePartitions finds the partitions that have nothing new, so that readPartitions only has to
// authorize them. Most of their cost is cache misses. The first two loops over a chunk are short
// and take no lock, so that the CPU can load many partitions concurrently.
func (f *fetch) readIdlePartitions() {
	idle := f.api.set.IdlePartitionReader(replica.ReadRequest{ReadCommitted: f.committed, AllowFollower: f.allowFollowers, Rack: f.rack})
	var found *fetchItem // the last item whose topic was looked up
	for group := range slices.Chunk(f.items, idleChunkSize) {
		for i := range group {
			switch it := &group[i]; {
			case it.part != nil:
			case found != nil && it.topic == found.topic:
				it.part = found.part.Sibling(it.partition)
			case f.findPartition(it) == nil:
				found = it
			}
		}
		for i := range group {
			if it := &group[i]; it.part != nil {
				it.snapshotState()
				it.part.WarmCPUCache()
			}
		}
		for i := range group {
			it := &group[i]
			if it.part == nil || it.fetchedEpoch >= 0 || f.follower ||
				!idle.Read(it.part, it.from, metadata.LeaderEpoch(it.currentEpoch), &it.offsets) {
				f.beginRead(it)
			}
		}
	}
}

// readPartitions reads each partition in order, within the remaining byte limits. due means that
// the response must not wait.
func (f *fetch) readPartitions(replays *coldReadLimiter) (bytes int, due bool) {
	left, held := f.maxBytes, 0
	whole := f.version >= 3 && !f.throttled
	// Every attempt authorizes again, so that a revoked permission also stops a session and a
	// parked fetch.
	access := topicAccess{authz: f.api.authz, set: f.api.set, op: acl.Read}
	allowed := int32(-1) // the last topic that was authorized
	for i := range f.items {
		it := &f.items[i]
		if !it.idle() {
			it.err = f.findPartition(it)
		} else if it.topic == allowed {
			continue
		}
		if denied := f.authorize(&access, it); denied != nil {
			f.beginRead(it)
			it.err = denied
		}
		if it.idle() {
			allowed = it.topic
			continue
		}
		if it.err != nil {
			due = true
			continue
		}
		it.snapshotState()
		it.res, it.err = replays.read(it, replica.ReadRequest{
			From: it.from, MaxBytes: min(left, max(int(it.maxBytes), 0)), ReadCommitted: f.committed,
			WholeFirst:   whole || bytes == 0 && f.oldClientExceedsBrokerLimit(it),
			CurrentEpoch: metadata.LeaderEpoch(it.currentEpoch), FetchedEpoch: metadata.LeaderEpoch(it.fetchedEpoch),
			AllowFollower: f.allowFollowers, Rack: f.rack, ArrivedAt: f.call.ReceivedAt(), Reader: f.call.Conn().ID,
			LocalOnly: held > 0 && held >= maxInMemoryResponseBytes(f.call.MemoryBudget()),
		})
		due = due || it.err != nil || it.res.Diverging != nil || it.res.HasPreferred
		if n := it.res.Slice.Len(); n > 0 {
			whole = false
			bytes, held = bytes+n, held+it.res.Slice.HeapBytes()
			left = max(left-n, 0)
		}
	}
	return bytes, due
}

// authorize requires Read on the topic, or ClusterAction from a client that claims to be a broker.
func (f *fetch) authorize(access *topicAccess, it *fetchItem) error {
	switch {
	case !f.follower:
		return access.check(f.call, it.part, f.topics[it.topic].name, f.topics[it.topic].id)
	case f.api.authz.checkCluster(f.call, acl.ClusterAction) != nil:
		return errTopicDenied
	}
	return nil
}

// findPartition looks up the partition, unless the session has cached it and it still exists.
func (f *fetch) findPartition(it *fetchItem) (err error) {
	t := &f.topics[it.topic]
	switch {
	case it.part != nil && !it.part.IsRemoved():
	case f.version >= 13:
		err = it.findPartitionByTopicID(f.api.set, t.id)
	default:
		it.part, err = f.api.set.Get(t.name, it.partition)
	}
	if f.follower && err == nil { // brokers replicate only over the cluster port
		leader, epoch := it.part.Leader()
		return &replica.NotLeaderError{Leader: leader, Epoch: epoch}
	}
	return err
}

// findPartitionByTopicID looks up the partition by its topic id. If the topic was deleted, a
// session keeps its old partition, whose name shows whether the topic was created again (KIP-516).
func (it *fetchItem) findPartitionByTopicID(set *replica.Set, id uuid.UUID) (err error) {
	old := it.part
	it.part, err = set.ByID(id, it.partition)
	if it.member == nil || old == nil || codeOf(err) != codeUnknownTopicID {
		return err
	}
	it.part = old
	if t, ok := set.Image().Topic(old.Topic()); ok && t.ID != id {
		return errTopicRecreated
	}
	return &metadata.UnknownTopicError{Name: old.Topic()}
}

const (
	// maxParked bounds the total partitions of all parked fetches; the memory budget may allow
	// fewer, at parkedBytes each. A fetch that would exceed the bound responds immediately.
	maxParked   = 500_000
	parkedBytes = 400
	// smallFetchPartitions is the most partitions that a fetch may have to count as small. The last
	// quarter of maxParked is reserved for small fetches.
	smallFetchPartitions = 16
)

// mayPark reports whether the fetch may wait for records, and counts its partitions against
// maxParked. A fetch that names more partitions than exist has duplicates and may not wait.
func (f *fetch) mayPark() bool {
	n := len(f.items)
	if f.parkedPartitions > 0 {
		return true
	}
	if n > f.api.set.Image().PartitionCount() {
		return false
	}
	bound := min(maxParked, f.call.MemoryBudget().ParkedFetchBytes/parkedBytes)
	if n > smallFetchPartitions {
		bound -= bound / 4
	}
	if f.api.parked.Add(int64(n)) > bound {
		f.api.parked.Add(-int64(n))
		return false
	}
	f.parkedPartitions = n
	if cap(f.items) > 2*n+smallFetchPartitions { // capacity left by a larger fetch is not accounted for
		f.topics, f.items, f.reads, f.out = slices.Clone(f.topics), slices.Clone(f.items), nil, fetchResponse{}
	}
	return true
}

// markFinished marks the request as finished and releases its share of maxParked.
func (f *fetch) markFinished() {
	f.finished = true
	f.api.parked.Add(-int64(f.parkedPartitions))
	f.parkedPartitions = 0
}

// waitForMoreBytes waits for the missing bytes. It releases the records read so far, because the
// next attempt reads again.
func (f *fetch) waitForMoreBytes(missing int) {
	f.wait.Arm(int64(missing), len(f.items))
	for i := range f.items {
		it := &f.items[i]
		if !it.idle() && it.res.Pending != nil {
			f.wait.WakeWhenDone(it.res.Pending)
		}
		it.dropRead()
		it.part.AddFetchWaiter(&f.wait, it.seen)
		if _, epoch := it.part.Leader(); epoch != it.epoch {
			f.wait.WakeOnce()
		}
	}
	f.reads = clearSlice(f.reads)
	if f.timerStarted {
		return
	}
	f.timerStarted = true
	f.call.MayWaitUntil(f.deadline)
	after := min(time.Until(f.deadline), f.api.checkInterval)
	if f.timer == nil {
		f.timer = time.AfterFunc(after, f.onTimer)
	} else {
		f.timer.Reset(after)
	}
}

// onTimer ends the wait at the deadline. It also unparks a fetch whose connection has closed,
// because such a fetch loses its wake-up.
func (f *fetch) onTimer() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.finished {
		return
	}
	if f.call.Ctx().Err() != nil {
		f.wait.Disarm()
		f.wait.RemoveFromPartitions()
		f.markFinished()
		return
	}
	left := time.Until(f.deadline)
	if left <= 0 {
		f.wait.WakeOnce()
		left = f.api.checkInterval
	}
	f.timer.Reset(min(left, f.api.checkInterval))
}

func (f *fetch) recycle() {
	if cap(f.items) > maxPooledResults {
		return
	}
	f.topics, f.items, f.reads = clearSlice(f.topics), clearSlice(f.items), clearSlice(f.reads)
	f.out.reset()
	pool := f.api.pool
	f.api, f.call, f.session = nil, nil, nil
	pool.Put(f)
}

// awaitPendingWrites runs after the first read attempt of a fetch. If the fetch has reached the end
// of its partitions, it waits for records that have been acknowledged but are not visible yet,
// because the client may stop reading at the high watermark. It then discards the attempt and
// returns true. A lagging consumer never waits.
func (f *fetch) awaitPendingWrites() bool {
	if len(f.reads) == 0 {
		return false
	}
	var pending replica.UnsyncedWrites
	for i := range f.items {
		switch it := &f.items[i]; {
		case it.idle() || it.err != nil:
		case it.res.Available > it.res.Slice.Len() || it.res.Pending != nil:
			return false
		default:
			pending.AddAboveHighWatermark(it.part, it.res.HighWatermark)
		}
	}
	if len(pending) == 0 {
		return false
	}
	for i := range f.items {
		f.items[i].dropRead()
	}
	f.reads = clearSlice(f.reads)
	pending.Wait(f.call.Ctx())
	return true
}
