package rest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/ops/logread"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/timeutil"
)

const (
	maxFetchBytes = 1 << 20
	// typicalRecordBytes is the assumed size of a record. It keeps the fetch for a page of few
	// records small, because quotas count all bytes that are fetched.
	typicalRecordBytes = 512
	// replanInterval is how soon a waiting read notices new leaders and new partitions.
	replanInterval = 500 * time.Millisecond
)

// fetcher serves one read or stream. It advances a cursor through a topic, and renders the records
// into the field out.
//
// The cursor advances past a record only when the record has been rendered or is hidden from
// consumers, so a client that continues from the cursor misses nothing. The fetcher never reads
// ahead. While it waits, it keeps one fetch open at each leader and reads only the size of a
// response. It reserves memory before it reads the rest, and it reads one response at a time. Idle
// and stalled readers thus hold almost no memory for records.
type fetcher struct {
	c         *call
	topic     *metadata.Topic // as of the last plan
	committed bool
	at        cursor
	out       responseBuffer

	ends    map[int32]int64 // end offsets at the last fetch, by partition; absent after a failure
	failure error           // the last retriable failure
	polls   polls
}

// polls are the fetches that wait for new records, one at each leader. A poll reads only the size
// of its response, so it holds no memory for records.
type polls struct {
	byLeader map[metadata.BrokerID]*poll
	ready    chan *poll
	failed   map[metadata.BrokerID]bool // the next poll begins with a backoff
	complete bool                       // every partition of fetcher.topic is in a poll
	running  sync.WaitGroup
}

// poll is a fetch from one leader.
type poll struct {
	leader     metadata.BrokerID
	partitions []logread.FetchPosition
	cancel     context.CancelFunc
	conn       *brokerConn
	err        error
}

func newFetcher(c *call, t *metadata.Topic) *fetcher {
	f := &fetcher{c: c, topic: t, ends: map[int32]int64{}}
	f.out.memory, f.out.readers = c.s.o.Memory, &c.s.readers
	f.polls.byLeader, f.polls.ready = map[metadata.BrokerID]*poll{}, make(chan *poll)
	f.polls.failed = map[metadata.BrokerID]bool{}
	return f
}

func (f *fetcher) close() {
	f.dropPolls()
	f.polls.running.Wait()
	f.out.reset()
}

func (f *fetcher) dropPolls() {
	for _, p := range f.polls.byLeader {
		p.cancel()
	}
	clear(f.polls.byLeader)
}

func (f *fetcher) hasPosition(partition int32) bool {
	_, ok := f.at.positions[partition]
	return ok
}

// hasUnreadRecords reports whether some partition has unread records, or its end is not known.
func (f *fetcher) hasUnreadRecords() bool {
	for _, p := range partitionsOf(f.topic) {
		at, hasPosition := f.at.positions[p]
		if end, known := f.ends[p]; (hasPosition || !f.at.onlyListed) && (!known || at.offset < end) {
			return true
		}
	}
	return false
}

// planPolls lists a fetch for each leader, beginning with the partition whose turn it is. It leaves
// out the partitions that cannot be read now; complete is true if it has left none out.
func (f *fetcher) planPolls() (all []*poll, complete bool, err error) {
	now, err := f.c.currentTopic(f.topic)
	if err != nil {
		return nil, false, err
	}
	f.topic, complete = now, true
	if added := slices.DeleteFunc(partitionsOf(f.topic), f.hasPosition); !f.at.onlyListed && len(added) > 0 {
		starts, err := f.c.listOffsets(f.topic, added, logread.EarliestTimestamp, false)
		if err != nil && !retriable(err) {
			return nil, false, err
		}
		for p, start := range starts {
			f.at.positions[p] = readPosition{start, -1}
		}
		complete, f.failure = err == nil, cmp.Or(err, f.failure)
	}
	order := slices.Sorted(maps.Keys(f.at.positions))
	for i := range order {
		p := order[(i+int(f.at.rotation))%len(order)]
		at := f.at.positions[p]
		// The cursor may come from a broker whose metadata is newer.
		if int(p) >= len(f.topic.Partitions) || f.topic.Partitions[p].Leader == metadata.NoBroker ||
			at.epoch > int32(f.topic.Partitions[p].LeaderEpoch) {
			complete = false
			f.noteFailure(p, noLeader(p))
			continue
		}
		state := &f.topic.Partitions[p]
		n := slices.IndexFunc(all, func(q *poll) bool { return q.leader == state.Leader })
		if n < 0 {
			n, all = len(all), append(all, &poll{leader: state.Leader})
		}
		all[n].partitions = append(all[n].partitions,
			logread.FetchPosition{LogRange: logread.PartitionFromImage(f.topic, p), Offset: at.offset, LastEpoch: at.epoch})
	}
	return all, complete, nil
}

// noteFailure records a retriable failure of a partition, whose end is then unknown.
func (f *fetcher) noteFailure(partition int32, err error) {
	f.failure = err
	delete(f.ends, partition)
}

func (f *fetcher) request(p *poll, wait time.Duration) *kmsg.FetchRequest {
	reader := logread.Reader{Committed: f.committed, CheckEpoch: true, MaxBytes: maxFetchBytes, Wait: wait}
	req := reader.FetchRequest(p.partitions)
	req.MaxBytes = int32(min(f.out.maxBytes(), min(f.out.left, maxFetchBytes/typicalRecordBytes)*typicalRecordBytes))
	return req
}

// run sends a fetch, and waits for the length of its response.
func (p *poll) run(ctx context.Context, c *call, req *kmsg.FetchRequest) {
	if p.conn, p.err = c.request(ctx, p.leader, req, time.Duration(req.MaxWaitMillis)*time.Millisecond); p.err == nil {
		p.err = c.awaitResponseSize(p.conn)
	}
}

// fetchAvailable renders the records that the leaders have now, without waiting for new ones.
func (f *fetcher) fetchAvailable() error {
	for begun := time.Now(); ; {
		moved, err := f.fetchFromEachLeader()
		if err != nil || !moved || !f.hasUnreadRecords() || f.out.full || time.Since(begun) > leaderWait {
			return err
		}
	}
}

// fetchFromEachLeader fetches once from each leader without waiting, until the response text is
// full.
func (f *fetcher) fetchFromEachLeader() (moved bool, _ error) {
	all, _, err := f.planPolls()
	for _, p := range all {
		if err != nil || f.out.full || f.c.throttleTimeLeft(kmsg.Fetch) > 0 {
			break
		}
		p.run(f.c.ctx, f.c, f.request(p, 0))
		var some bool
		some, err = f.readResponse(p)
		moved = moved || some
	}
	return moved, cmp.Or(err, f.c.ctx.Err())
}

// awaitRecords keeps a poll open at every leader, and reads the first response that arrives. It
// returns after replanInterval at the latest, also without a response.
func (f *fetcher) awaitRecords(wait time.Duration) error {
	sleep := replanInterval
	if delay := f.c.throttleTimeLeft(kmsg.Fetch); delay > 0 {
		sleep = min(sleep, delay)
	} else if now, _ := f.c.currentTopic(f.topic); now != f.topic || !f.polls.complete {
		if err := f.startPolls(wait); err != nil {
			return err
		}
	}
	timer := time.NewTimer(min(sleep, wait+retryBackoff)) // a poll that ends in time keeps its connection
	defer timer.Stop()
	select {
	case p := <-f.polls.ready:
		if f.polls.byLeader[p.leader] != p {
			return nil
		}
		defer p.cancel()
		delete(f.polls.byLeader, p.leader)
		f.polls.complete = false
		_, err := f.readResponse(p)
		return err
	case <-timer.C:
		return nil
	case <-f.c.ctx.Done():
		return f.c.ctx.Err()
	}
}

// startPolls starts a poll at each leader that has none, and replaces the polls of leaders that
// have gained or lost partitions. No partition is ever in two polls.
func (f *fetcher) startPolls(wait time.Duration) error {
	all, complete, err := f.planPolls()
	if err != nil {
		return err
	}
	before := f.polls.byLeader
	f.polls.byLeader, f.polls.complete = map[metadata.BrokerID]*poll{}, complete
	for _, p := range all {
		if old := before[p.leader]; old != nil && maps.Equal(old.epochs(), p.epochs()) {
			f.polls.byLeader[p.leader] = old
			delete(before, p.leader)
			continue
		}
		var ctx context.Context
		ctx, p.cancel = context.WithCancel(f.c.ctx)
		f.polls.byLeader[p.leader] = p
		req, delay := f.request(p, wait), f.polls.failed[p.leader]
		f.polls.running.Go(func() {
			if delay && !timeutil.Sleep(ctx.Done(), 2*retryBackoff) {
				return
			}
			p.run(ctx, f.c, req)
			select {
			case f.polls.ready <- p:
			case <-ctx.Done():
			}
		})
	}
	for _, old := range before {
		old.cancel()
	}
	return nil
}

func (p *poll) epochs() map[int32]int32 {
	all := make(map[int32]int32, len(p.partitions))
	for _, q := range p.partitions {
		all[q.Partition] = q.Epoch
	}
	return all
}

// readResponse renders the records of a poll's response into the response text, and reports whether
// the cursor has moved. It records retriable failures, and returns other failures.
func (f *fetcher) readResponse(p *poll) (moved bool, _ error) {
	resp := &kmsg.FetchResponse{Version: logread.FetchVersion}
	if p.err == nil {
		work, err := f.out.reserve(f.c.ctx, p.conn.size)
		if err != nil {
			return false, err
		}
		defer work.Release()
		defer f.out.updateReservation()
		buffer := f.c.s.buffers.Get().(*[]byte)
		if *buffer = slices.Grow(*buffer, p.conn.size); cap(*buffer) <= 2*maxFetchBytes {
			defer f.c.s.buffers.Put(buffer)
		}
		p.err = cmp.Or(f.c.receive(p.conn, resp, *buffer), kerr.ErrorForCode(resp.ErrorCode))
	}
	if p.err == nil && (len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != len(p.partitions)) {
		p.err = unreachable{operr.ErrMissingFromResponse}
	}
	failed := false
	for i, asked := range p.partitions {
		err, before := p.err, f.at.positions[asked.Partition]
		if err == nil {
			err = f.consumePartition(&resp.Topics[0].Partitions[i])
		}
		if err != nil && !retriable(err) {
			return false, err
		}
		if err != nil {
			failed = true
			f.noteFailure(asked.Partition, err)
		}
		moved = moved || f.at.positions[asked.Partition] != before
	}
	f.out.moved = f.out.moved || moved
	f.polls.failed[p.leader] = failed && !moved
	return moved, nil
}

// consumePartition renders what a response has for one partition, and moves the cursor past it.
func (f *fetcher) consumePartition(got *logread.FetchResult) error {
	at := f.at.positions[got.Partition]
	defer func() { f.at.positions[got.Partition] = at }()
	gone := func(format string, args ...any) error {
		return operr.WithMessage(kerr.OffsetOutOfRange, fmt.Sprintf(format, args...)+"; choose a new start position")
	}
	switch err := partitionError(got.Partition, got.ErrorCode, nil); {
	case errors.Is(err, kerr.OffsetOutOfRange) && at.epoch >= 0:
		// The leader returns the same error if it has merely deleted the records before the offset,
		// and their epoch with them. The next fetch specifies no epoch, which distinguishes the two
		// cases.
		at.epoch = -1
		delete(f.ends, got.Partition)
		return nil
	case errors.Is(err, kerr.OffsetOutOfRange):
		return gone("partition %d does not contain offset %d: the offset was deleted or is beyond the end of the log",
			got.Partition, at.offset)
	case err != nil:
		return operr.Wrap(fmt.Sprint("partition ", got.Partition), err)
	case got.DivergingEpoch.Epoch >= 0:
		return gone("partition %d was truncated at offset %d, but the cursor is at offset %d",
			got.Partition, got.DivergingEpoch.EndOffset, at.offset)
	}
	f.ends[got.Partition] = got.HighWatermark
	if f.committed {
		f.ends[got.Partition] = got.LastStableOffset
	}
	return f.out.render(f.c.ctx, f.topic.Name, got, &at)
}
