package rest

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/recordops"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/preauth"
	"github.com/karstlog/karst/internal/util/timeparse"
)

const (
	eventStream = "text/event-stream"
	lastEventID = "Last-Event-ID"

	defaultMax = 100
	maxWait    = time.Minute
	// leaderWait is how long a page without records waits for a leader or for the object store,
	// even if the parameter wait is shorter.
	leaderWait = 5 * time.Second
	// streamWait is how long a leader may hold a stream's fetch when there are no new records.
	streamWait = 30 * time.Second
	heartbeat  = 15 * time.Second
)

func wantsEvents(r *http.Request) bool {
	return r.Method == http.MethodGet && strings.Contains(r.Header.Get("Accept"), eventStream)
}

// read responds with a page of records, or with a stream of them.
func (c *call) read() error {
	t, err := c.topic(c.r.PathValue("topic"), acl.Read)
	if err != nil {
		return err
	}
	if !c.s.readers.TryAcquire(c.user.Principal) {
		e := apiErrorf(http.StatusTooManyRequests, "this broker has reached its limit of %d concurrent reads and streams",
			c.s.o.Readers)
		e.retryAfter = time.Second
		return e
	}
	defer c.s.readers.Release(c.user.Principal)
	preauth.ExemptRequest(c.ctx)
	ctx, cancel := context.WithCancel(c.ctx)
	defer context.AfterFunc(c.s.stopping, cancel)()
	c.ctx = ctx
	f := newFetcher(c, t)
	defer f.close()
	defer cancel()
	wait, err := f.readOptions()
	if err == nil {
		err = c.checkQuota(kmsg.Fetch)
	}
	if err == nil {
		err = f.findStart()
	}
	switch {
	case err != nil:
		return err
	case f.out.events:
		return f.stream()
	}
	return f.page(wait)
}

func (f *fetcher) readOptions() (wait time.Duration, err error) {
	q, out := f.c.query, &f.out
	out.events, out.left = wantsEvents(f.c.r), defaultMax
	if out.events {
		out.left = math.MaxInt
	}
	if out.events && (q.Has("max") || q.Has("wait")) {
		return 0, invalid("max and wait apply only to paged reads, not to streams")
	}
	if q.Has("max") {
		if out.left, err = strconv.Atoi(q.Get("max")); err != nil || out.left < 1 {
			return 0, invalid("max must be a positive integer, not %q", q.Get("max"))
		}
	}
	if q.Has("wait") {
		if wait, err = time.ParseDuration(q.Get("wait")); err != nil || wait < 0 || wait > maxWait {
			return 0, invalid("wait must be a duration from 0s to 60s, including the unit, not %q", q.Get("wait"))
		}
	}
	switch q.Get("decode") {
	case "true":
		out.codec = recordops.NewCodec(f.c.registry())
	case "", "false":
	default:
		return 0, invalid("decode must be true or false, not %q", q.Get("decode"))
	}
	f.committed, err = f.c.wantsReadCommitted()
	return wait, err
}

// findStart finds where the read begins: at the request's cursor, else at the group's committed
// offsets, else at the parameter start.
func (f *fetcher) findStart() error {
	c, t := f.c, f.topic
	wanted, err := f.wantedPartitions()
	if err != nil {
		return err
	}
	start, text := cmp.Or(c.query.Get("start"), "start"), c.query.Get("cursor")
	if f.out.events {
		start, text = cmp.Or(c.query.Get("start"), "end"), cmp.Or(c.r.Header.Get(lastEventID), text)
	}
	f.at = cursor{topic: t.ID, positions: map[int32]readPosition{}}
	switch group := c.query.Get("group"); {
	case text != "":
		if f.at, err = cursorOf(t, text); err != nil || wanted == nil {
			return err
		}
		start = "start"
	case group != "":
		// As with a cursor, the group has read nothing of a partition that was added after its commit.
		err = c.committedPositions(group, t, f.at.positions)
		if len(f.at.positions) > 0 {
			start = cmp.Or(c.query.Get("start"), "start")
		}
	}
	if f.at.onlyListed = wanted != nil; f.at.onlyListed {
		maps.DeleteFunc(f.at.positions, func(p int32, _ readPosition) bool { return !slices.Contains(wanted, p) })
	} else {
		wanted = partitionsOf(t)
	}
	if err != nil {
		return err
	}
	return f.resolveStartOffsets(start, wanted)
}

// wantedPartitions reads the parameter partitions. It returns nil if all partitions are wanted.
func (f *fetcher) wantedPartitions() (wanted []int32, _ error) {
	list := f.c.query.Get("partitions")
	if list == "" {
		return nil, nil
	}
	for word := range strings.SplitSeq(list, ",") {
		p, err := strconv.ParseUint(strings.TrimSpace(word), 10, 31)
		if err != nil {
			return nil, invalid("partitions must be a comma-separated list of numbers such as 0,2, not %q", list)
		}
		if p >= uint64(len(f.topic.Partitions)) {
			return nil, noPartition(f.topic, int32(p))
		}
		wanted = append(wanted, int32(p))
	}
	slices.Sort(wanted)
	return slices.Compact(wanted), nil
}

// resolveStartOffsets finds the first offset to read, from the query parameter start, for each
// wanted partition that is not in the cursor yet.
func (f *fetcher) resolveStartOffsets(start string, wanted []int32) error {
	if after, ok := strings.CutPrefix(start, " "); ok { // query decoding turns a plus into a space
		start = "+" + after
	} else if ops.IsTimePosition(start) && strings.Contains(start, "T") {
		start = strings.ReplaceAll(start, " ", "+")
	}
	position, err := ops.ParsePosition(start)
	if err != nil {
		return fmt.Errorf("start: %w", err)
	}
	if position.Kind == ops.PositionPerPartition {
		f.at.onlyListed = true
	} else {
		wanted = slices.DeleteFunc(wanted, f.hasPosition)
	}
	logs, err := f.c.logsOf(f.topic, wanted, f.committed)
	if err != nil || len(logs) == 0 {
		return err
	}
	offsets := map[ops.TopicPartition]int64{}
	if ops.IsTimePosition(start) {
		err = f.offsetsAt(start, logs, offsets)
	} else {
		offsets, err = ops.Client{}.ResolvePosition(f.c.ctx, position, logs) // only a time needs a client
	}
	for tp, offset := range offsets {
		if !f.hasPosition(tp.Partition) {
			f.at.positions[tp.Partition] = readPosition{offset, -1}
		}
	}
	return err
}

// offsetsAt finds the first record at or after a time in each log, or else its end.
func (f *fetcher) offsetsAt(text string, logs []ops.LogRange, into map[ops.TopicPartition]int64) error {
	at, err := timeparse.Time(text, time.Now())
	if err != nil {
		return invalid("start: %v", err)
	}
	if timeparse.MayBeSecondsOrYear(text) {
		f.c.warn(timeparse.WrongUnitWarning, "start="+text)
	}
	var partitions []int32
	for _, g := range logs {
		partitions = append(partitions, g.Partition)
	}
	return f.c.retry(func() error {
		found, err := f.c.listOffsets(f.topic, partitions, max(0, at.UnixMilli()), f.committed)
		for _, g := range logs {
			into[g.TopicPartition] = g.End
			if found[g.Partition] >= 0 {
				into[g.TopicPartition] = min(found[g.Partition], g.End)
			}
		}
		return err
	})
}

// page responds with one page of records. It first fetches the available records from one leader
// after the other. Only if there are none does it wait for new records, at all leaders
// concurrently.
func (f *fetcher) page(wait time.Duration) error {
	begun, out := time.Now(), &f.out
	if err := f.fetchAvailable(); err != nil {
		return err
	}
	for out.count == 0 {
		if err := cmp.Or(f.c.checkQuota(kmsg.Fetch), f.c.require(f.topic.Name, acl.Read)); err != nil {
			return err
		}
		left := wait - time.Since(begun)
		if f.hasUnreadRecords() {
			left = max(wait, leaderWait) - time.Since(begun)
		}
		if left <= 0 {
			break
		}
		if err := f.awaitRecords(left); err != nil {
			return err
		}
	}
	if out.count == 0 && f.hasUnreadRecords() && f.failure != nil {
		return f.failure
	}
	f.dropPolls()
	if out.count > 0 {
		f.at.rotation = (f.at.rotation + 1) % math.MaxInt32
	}
	return f.c.reply(http.StatusOK, out.page(f.at, f.hasUnreadRecords(), f.c.warningMember()))
}

// stream sends server-sent events until the client disconnects or an error is not retriable. It
// reads no fetch response while it writes, so a slow client holds no more memory than one buffer of
// events, and misses no record.
func (f *fetcher) stream() error {
	c := f.c
	c.w.Header().Set("Content-Type", eventStream)
	c.w.Header().Set("X-Accel-Buffering", "no")
	// The first event carries the start cursor as its id, so that a client which has received no
	// record yet also resumes from there.
	first := "retry: 1000\nid: " + f.at.String() + "\n\n"
	// Fetch before the status is sent, so that a deleted offset gets an error status. After a mere
	// error event, a browser would reconnect.
	if err := f.fetchAvailable(); err != nil {
		return err
	}
	c.sendStatus(http.StatusOK)
	if err := c.send([]byte(first)); err != nil {
		return err
	}
	for lastSent := time.Now(); ; {
		text := f.out.event(f.at)
		if len(text) == 0 && time.Since(lastSent) >= heartbeat {
			text = []byte(": alive\n\n")
		}
		if len(text) > 0 {
			if err := c.send(text); err != nil {
				return err
			}
			lastSent = time.Now()
		}
		f.out.reset()
		f.at.rotation = rand.Int32() // a counter could keep step with the leaders, and starve a partition
		failure := cmp.Or(f.awaitRecords(streamWait), c.require(f.topic.Name, acl.Read))
		switch {
		case c.ctx.Err() != nil: // the client reconnects to this or another broker
			return nil
		case failure != nil:
			c.countError(failure)
			return c.send(errorEvent(failure))
		}
	}
}

func errorEvent(err error) []byte {
	return fmt.Appendf(nil, "event: error\ndata: %s\n", jsonLine(classify(err).v1()))
}
