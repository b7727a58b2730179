package console

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/console/records"
	"github.com/karstlog/karst/internal/console/recordview"
	"github.com/karstlog/karst/internal/ops/logread"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/timeutil"
)

const (
	tailInterval = 200 * time.Millisecond
	tailRate     = 250 // the most records that are displayed per second
	tailBytes    = scanBytes / 4
)

// errStreamed means that the response has been written.
var errStreamed = errors.New("the response was already sent as a stream")

// tailStream sends a topic's newest records at intervals, as server-sent events. If too many
// records arrive, it skips the older ones instead of falling behind, and reports the gap.
func tailStream(v *request, t *metadata.Topic) error {
	if v.ExportFormat() != "" {
		return invalid("A live tail cannot be exported.")
	}
	if err := v.requireRecordAccess(t); err != nil {
		return err
	}
	b, err := newRecordBrowser(v, t)
	if err != nil {
		return err
	}
	b.Failover = nil // the next poll is the retry, and meanwhile the user sees the status
	state, err := newTail(b)
	if err != nil {
		return err
	}
	if !v.site.tails.TryAcquire(v.principal) {
		return httpErrorf(http.StatusTooManyRequests, "This broker has reached its limit of %d live tails.", maxTails)
	}
	defer v.site.tails.Release(v.principal)
	v.ctx, v.view = v.r.Context(), nil // a stream has no time limit and must not keep an old view alive
	v.w.Header().Set("Content-Type", "text/event-stream")
	v.w.Header().Set("X-Accel-Buffering", "no")
	for {
		current, ok := v.Image().TopicByID(t.ID)
		if !ok || !v.may(acl.Read, acl.Topic, t.Name) {
			break
		}
		state.Reader.Topic = current
		update := state.poll(time.Now())
		if v.loggedOut() || sendEvent(v.w, update) != nil || !timeutil.Sleep(v.ctx.Done(), tailInterval) {
			break
		}
	}
	return errStreamed
}

// isTail implements authEndResponder.endStream for the console. It writes nothing, because a live
// tail needs no final event.
func isTail(w http.ResponseWriter, _ *http.Request, _ int, _ string) bool {
	return w.Header().Get("Content-Type") == "text/event-stream"
}

// loggedOut reports whether the session of the request has ended.
func (v *request) loggedOut() bool {
	_, ok := v.site.sessions.find(v.cookie)
	return v.hasSession && !ok
}

// tail is the state of a live tail. The browser keeps its position, and sends it back to resume.
type tail struct {
	recordBrowser
	// read has an empty range at the next offset of each partition whose position is known.
	read records.Cursor
	// partitions is the partition count when the tail began. Later ones are read from their start.
	partitions int32
	resume     string // the position that the browser has

	periodStart time.Time // when the current period of tailRate began
	displayed   int       // in that period
}

// tailUpdate is one event of a live tail.
type tailUpdate struct {
	Rows    string `json:"rows"`
	Status  string `json:"status"`
	Omitted int64  `json:"omitted"`          // the sum of the gaps
	Resume  string `json:"resume,omitempty"` // query parameters, if the position has changed

	lines []recordview.Record
	gaps  []string
}

// addGap reports n records or offsets that are not displayed. Their count is the first argument of
// the format.
func (u *tailUpdate) addGap(n int64, unit, format string, args ...any) {
	if n > 0 {
		u.Omitted += n
		u.gaps = append(u.gaps, fmt.Sprintf(format, append([]any{humanize.Count(n, unit)}, args...)...))
	}
}

func newTail(b recordBrowser) (t *tail, err error) {
	t = &tail{recordBrowser: b, partitions: int32(len(b.Partitions)), resume: b.v.param("cursor")}
	if t.read, err = b.parseCursor(b.v.param("cursor")); err == nil && b.v.param("partitions") != "" {
		t.partitions, err = requiredNumber[int32]("Partitions", b.v.param("partitions"))
	}
	return t, err
}

func (t *tail) poll(now time.Time) *tailUpdate {
	u := &tailUpdate{Status: "Live"}
	if now.Sub(t.periodStart) >= time.Second {
		t.periodStart, t.displayed = now, 0
	}
	ends, failure := t.OffsetsForTimestamp(t.v.ctx, records.LatestTimestamp)
	if unread := t.unreadUntil(ends, u); len(unread) > 0 {
		failure = cmp.Or(t.readNewest(unread, u), failure)
	}
	if p, ok := errors.AsType[*logread.PartitionError](failure); ok {
		u.Status = fmt.Sprintf("Not live: waiting for partition %d", p.Partition)
	} else if failure != nil {
		u.Status = "Not live: " + failure.Error()
	} else if warning := cmp.Or(t.filter.MissedMatchesWarning(), t.filter.DescribeMissingFields()); warning != "" {
		u.Status = "Live, but " + warning
	}
	position := url.Values{"cursor": {t.formatCursor(t.read)}, "partitions": {fmt.Sprint(t.partitions)}}.Encode()
	if position != t.resume {
		u.Resume, t.resume = position, position
	}
	return u
}

func (t *tail) seekTo(partition int32, offset int64) {
	t.read[partition] = records.OffsetRange{From: offset, To: offset}
}

// unreadUntil returns the offsets between the tail's position and the ends of the partitions.
func (t *tail) unreadUntil(ends map[int32]int64, u *tailUpdate) records.Cursor {
	unread := records.Cursor{}
	for _, p := range slices.Sorted(maps.Keys(ends)) {
		switch at, known := t.read[p]; {
		case !known && p < t.partitions:
			t.seekTo(p, ends[p])
			if t.resume != "" {
				u.gaps = append(u.gaps, fmt.Sprintf(
					"Partition %d was unavailable when the tail started. It is displayed from offset %d.", p, ends[p]))
			}
		case at.To > ends[p]:
			t.seekTo(p, ends[p])
			u.gaps = append(u.gaps, fmt.Sprintf("Partition %d was truncated by %s. The tail continues at offset %d.",
				p, humanize.Count(at.To-ends[p], "offset"), ends[p]))
		case at.To < ends[p]:
			unread[p] = records.OffsetRange{From: at.To, To: ends[p]}
		}
	}
	return unread
}

// readNewest displays as many of the newest records as the rate allows, and counts the others. A
// partition that is unavailable keeps its position.
func (t *tail) readNewest(unread records.Cursor, u *tailUpdate) (failure error) {
	b := t.recordBrowser
	bytes, release, err := b.reserveScan(tailBytes)
	if err != nil {
		return err
	}
	defer release()
	failed := map[int32]error{}
	s := b.newScan(scanLimits{backward: true, records: tailRate - t.displayed, time: scanTime}, bytes)
	fetch := s.Fetch
	s.Fetch = func(ctx context.Context, p int32, r records.OffsetRange) (records.FetchResult, error) {
		chunk, err := fetch(ctx, p, r)
		if err != nil {
			failed[p] = err
		}
		return chunk, err
	}
	found, rest, _ := s.Run(t.v.ctx, unread) // failed has the errors
	for p, err := range failed {
		if errors.As(err, new(records.DecodeError)) {
			u.addGap(rest[p].To-rest[p].From, "offset", "Skipped %s of partition %d: %s.", p,
				page.Truncate(operr.ReplaceLibraryPhrases(err.Error()), 1000))
		} else {
			found = slices.DeleteFunc(found, func(r *records.Record) bool { return r.Partition == p })
			delete(unread, p)
			if !errors.Is(err, kerr.OffsetOutOfRange) || !t.skipDeleted(p, u) {
				failure = &logread.PartitionError{Partition: p, Err: err}
			}
		}
		delete(rest, p)
	}
	maps.Copy(t.read, unread.ScanStart(true))
	t.displayed, u.lines = t.displayed+len(found), t.lines(found)
	b.countExcess(rest, u)
	return failure
}

// skipDeleted moves a partition's position to its first offset, and reports whether that is later.
func (t *tail) skipDeleted(p int32, u *tailUpdate) bool {
	log := t.Reader
	log.OnlyPartition = p
	starts, _ := log.OffsetsForTimestamp(t.v.ctx, logread.EarliestTimestamp) // after a failure, the position stays
	deleted := starts[p] - t.read[p].To
	if deleted > 0 {
		u.addGap(deleted, "offset", "Skipped %s of partition %d, deleted before the tail could read them.", p)
		t.seekTo(p, starts[p])
	}
	return deleted > 0
}

// countExcess reports the offsets that a tail skips because of its rate limit. With a filter, it
// counts their matches for a limited time. The caller must have called reserveScan.
func (b recordBrowser) countExcess(rest records.Cursor, u *tailUpdate) {
	const reason = "more records arrived than a live tail can display"
	if b.filter.IsSet() {
		var matches int64
		wants := b.filter.Matcher(b.v.ctx, b.codec)
		b.Match = func(r *kgo.Record) bool {
			if wants(r) {
				matches++
			}
			return false
		}
		// The offsets of a partition that fails stay in rest.
		_, rest, _ = b.newScan(scanLimits{records: 1, time: shortScanTime}, 1).Run(b.v.ctx, rest)
		u.addGap(matches, "matching record", "Skipped %s: "+reason+".")
		u.addGap(rest.OffsetCount(), "offset", "Skipped %s without searching them: "+reason+".")
		return
	}
	u.addGap(rest.OffsetCount(), "offset", "Skipped %s: "+reason+".")
}

func sendEvent(w http.ResponseWriter, u *tailUpdate) (err error) {
	if u.Rows, err = recordview.RenderRecordRows(u.lines, u.gaps); err != nil {
		return err
	}
	data, _ := json.Marshal(u) // strings and numbers always encode
	control := http.NewResponseController(w)
	_ = control.SetWriteDeadline(time.Now().Add(writeTimeout))
	fmt.Fprintf(w, "data: %s\n\n", data)
	return control.Flush()
}
