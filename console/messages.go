package console

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/console/page"
	"github.com/karstlog/karst/console/records"
	"github.com/karstlog/karst/console/recordview"
	"github.com/karstlog/karst/console/relay"
	"github.com/karstlog/karst/ops/recordops"
	"github.com/karstlog/karst/protocol/batch"
)

var (
	nameField      = page.Field{Name: "name", Type: "hidden"}
	partitionField = page.Field{Name: "partition", Label: "Partition", Hint: "all"}
)

func messagesPage(v *visit, t *metadata.Topic) error {
	v.pinTime("at")
	produceForm(v, t)
	if v.redirect != "" {
		return nil
	}
	if err := v.mayBrowse(t); err != nil {
		return err
	}
	b, err := newBrowser(v, t)
	if err := cmp.Or(recordview.Search(v.Page, b.protoMessages), err); err != nil { // the form also accompanies an error
		return err
	}
	s, err := b.planSearch()
	if err != nil {
		return err
	}
	err = s.run()
	if len(s.found) > 0 {
		v.warnIfIncomplete(err)
		err = nil
	}
	if doubt := b.filter.Doubt(); doubt != "" {
		v.warnIfIncomplete(errors.New(doubt))
	}
	if missing := b.filter.MissingFields(); missing != "" {
		v.Note(page.Warn, "Fields: "+missing+".")
	}
	return cmp.Or(err, s.show(err != nil))
}

// search is the state and the result of reading one page of records.
type search struct {
	browser
	backward bool
	start    string          // as kctl's flags
	cursor   records.Cursor  // what is to be read
	place    recordops.Place // of the key that is searched for
	found    []*records.Record
	rest     records.Cursor
}

func (b browser) planSearch() (s *search, err error) {
	v := b.v
	from := cmp.Or(v.param("from"), "newest")
	if v.param("at") != "" && (from == "newest" || from == "oldest") {
		v.Note(page.Warn, "The offset or time was ignored. To use it, set the From field to offset or time.")
	}
	bounds, missing := b.Bounds(v.ctx)
	s = &search{
		browser: b, backward: from == "newest", start: fmt.Sprint("--tail ", page.Size), cursor: maps.Clone(bounds),
	}
	if !s.backward {
		if s.start, err = seek(v, b.Topic, s.cursor, from, v.param("at")); errors.As(err, new(refusal)) {
			return nil, err
		}
		s.start, missing = "--start "+s.start, cmp.Or(missing, err)
	}
	v.warnIfIncomplete(missing)
	if text := v.param("cursor"); text != "" {
		if err := s.resume(text, bounds); err != nil {
			return nil, err
		}
	}
	if b.filter.Key != nil && !b.filter.Invert && v.param("partition") == "" {
		s.place = b.keyPartitions(bounds)
	}
	return s, nil
}

// cursorTopic stands between the ranges of a cursor and its topic's id. Links that users saved from
// earlier releases have only the ranges.
const cursorTopic = "~"

// resume continues where an earlier page has ended. bounds are the logs as they are now.
func (s *search) resume(text string, bounds records.Cursor) error {
	ranges, id, named := strings.Cut(text, cursorTopic)
	if named && id != s.ID.String() {
		return invalid("The topic was recreated after the previous page was loaded. Start again from the first page.")
	}
	rest, err := records.ParseCursor(ranges, len(s.Partitions))
	if err != nil {
		return invalid("%v", err)
	}
	var deleted []error
	for _, p := range slices.Sorted(maps.Keys(rest)) {
		r := rest[p]
		now, known := bounds[p]
		if known && r.To > now.To {
			return invalid("Partition %d no longer contains offset %d. The topic may have been recreated. Start "+
				"again from the first page.", p, r.To-1)
		}
		if end := min(now.From, r.To); r.From < end {
			deleted = append(deleted,
				fmt.Errorf("offsets %d to %d of partition %d were deleted after the previous page was loaded",
					r.From, end-1, p))
		}
		rest[p] = records.Range{From: max(r.From, s.cursor[p].From), To: r.To}
	}
	s.v.warnIfIncomplete(errors.Join(deleted...))
	s.cursor = rest
	return nil
}

// run reads the page of records. A search for a key begins where producers put that key, and then
// fills the page from the other partitions.
func (s *search) run() (err error) {
	if s.filter.IsSet() {
		s.Direct = &records.Direct{ClientID: relay.ClientID, Dial: s.dial}
		defer s.Direct.Close()
	}
	first, others := maps.Clone(s.cursor), records.Cursor{}
	for p, r := range s.cursor {
		if s.place.Partitions != nil && !slices.Contains(s.place.Partitions, p) {
			delete(first, p)
			if r.From < r.To {
				others[p] = r
			}
		}
	}
	s.found, s.rest, err = s.scan(first, s.backward, scanBytes)
	if len(others) > 0 && len(s.found) < page.Size && (len(s.rest) == 0 || err != nil) {
		more, rest, failure := s.scanAfter(len(s.found), others, s.backward, scanBytes)
		s.found, others, err = s.mergeByTime(s.found, more), rest, cmp.Or(err, failure)
	}
	maps.Copy(s.rest, others)
	return err
}

// mergeByTime keeps the order within a and within b.
func (s *search) mergeByTime(a, b []*records.Record) (merged []*records.Record) {
	for len(a) > 0 && len(b) > 0 {
		if b[0].Timestamp.Before(a[0].Timestamp) != s.backward {
			a, b = b, a
		}
		merged, a = append(merged, a[0]), a[1:]
	}
	return slices.Concat(merged, a, b)
}

func (s *search) dial(ctx context.Context, to metadata.BrokerID) (net.Conn, error) {
	return s.v.Relay.Dial(ctx, s.v.identity(), to)
}

func (s *search) summary() string {
	if !s.filter.IsSet() {
		return ""
	}
	all := s.cursor.Offsets()
	count := page.Count
	if s.v.Format() != "" {
		count = func(n int64) string { return fmt.Sprint(n) }
	}
	text := fmt.Sprintf("Searched %s of %s offsets. Matching records: %d.", count(all-s.rest.Offsets()), count(all),
		len(s.found))
	if s.place.Why != "" {
		text += " The search reads " + s.place.Why + "."
	}
	return text
}

func (s *search) show(failed bool) error {
	v := s.v
	v.Command = s.kctlCommand(s.start, s.wantsUncommitted())
	if len(s.rest) > 0 {
		v.More = v.With("cursor", s.rest.String()+cursorTopic+s.ID.String())
	}
	if v.Format() != "" {
		if s.filter.IsSet() {
			v.Note(page.Info, s.summary())
		}
		s.exportMessages(s.found)
		return nil
	}
	l := recordview.List{
		Records: s.lines(s.found), Summary: s.summary(), Tail: "/topic/tail?" + v.Without("cursor").Encode(),
		JSON: v.With("format", "json"), CSV: v.With("format", "csv"), Empty: s.whyEmpty(failed),
	}
	l.Subjects = s.suggestSubjects(l.Records)
	var newest []byte
	if i := slices.IndexFunc(s.found, func(r *records.Record) bool { return r.Value != nil }); i >= 0 {
		view := s.codec.View(v.ctx, &s.found[i].Record)
		newest = view.Value().Shown()
		suggestSchemas(v, view)
	}
	l.OfferColumns(v.Page, s.style.Columns, newest)
	return l.Add(v.Page)
}

func (s *search) whyEmpty(failed bool) string {
	switch {
	case failed:
		return "The records could not be read."
	case len(s.rest) > 0:
		return "No records found yet. Click Continue to search the remaining offsets."
	case s.filter.IsSet():
		return "No matching records in the searched range."
	}
	return "No records."
}

// seek moves the start of each range to a position, and returns the position as kctl writes it. It removes the
// partitions that it cannot search by time, and returns the reason along with the position.
func seek(v *visit, t records.Topic, c records.Cursor, kind, at string) (position string, err error) {
	var offset int64
	var byTime map[int32]int64
	switch kind {
	case "oldest":
		position = "start"
	case "offset":
		offset, err = requiredNumber[int64]("Offset", at)
		position = fmt.Sprint(offset)
	case "time":
		var when time.Time
		if when, err = v.timeParam("at"); err == nil {
			byTime, err = t.Offsets(v.ctx, when.UnixMilli())
		}
		position = "@" + when.UTC().Truncate(time.Millisecond).Format(time.RFC3339Nano)
	default:
		err = invalid("%q is not a valid position.", kind)
	}
	for p, r := range c {
		if _, ok := byTime[p]; kind == "time" && !ok {
			delete(c, p)
			continue
		}
		from := offset + byTime[p]
		if from < 0 { // no record is that new
			from = r.To
		}
		c[p] = records.Range{From: min(max(from, r.From), r.To), To: r.To}
	}
	return position, err
}

func recordPage(v *visit, t *metadata.Topic) error {
	if err := v.mayBrowse(t); err != nil {
		return err
	}
	v.addQueryForm("Show", nameField,
		page.Field{Name: "partition", Label: "Partition"}, page.Field{Name: "offset", Label: "Offset"},
		page.Field{Name: "as", Label: "Show as", Options: []string{"json", "text", "hex"}},
		page.Field{Name: recordview.ProtoSubject, Label: "Protobuf subject", Hint: "none"},
		page.Field{Name: recordview.ProtoMessage, Label: "Protobuf message"},
		page.Field{Name: recordview.KeyProtoSubject, Label: "Key Protobuf subject", Hint: "none"},
		page.Field{Name: recordview.KeyProtoMessage, Label: "Key Protobuf message"})
	b, err := newBrowser(v, t)
	_, badPartition := requiredNumber[int32]("Partition", v.param("partition"))
	offset, badOffset := requiredNumber[int64]("Offset", v.param("offset"))
	if err := cmp.Or(err, badPartition, badOffset); err != nil {
		return err
	}
	found, _, err := b.scan(records.Cursor{b.Only: {From: offset, To: offset + 1}}, false, scanBytes)
	if len(found) == 0 {
		return cmp.Or(err, refuse(http.StatusNotFound, "There is no record at offset %d.", offset))
	}
	r := found[0]
	resendForm(v, t, &r.Record)
	v.Tile("Time", r.Timestamp)
	v.Tile("Compression", batch.Codec(r.Attrs.CompressionType()))
	v.Tile("Producer", offsetCell(r.ProducerID))
	v.Tile("Leader epoch", offsetCell(int64(r.LeaderEpoch)))
	v.Tile("Transactional", r.Attrs.IsTransactional())
	if r.State != "" {
		v.Tile("State", badge(page.Warn, string(r.State)))
	}
	v.Command = b.kctlCommand(fmt.Sprintf("--start %d --num 1", offset), r.State != "")
	view := b.codec.View(v.ctx, &r.Record)
	if v.Format() != "" {
		b.exportRecord(view)
		return nil
	}
	b.style.Whole = true
	return b.style.Record(r, view).Add(v.Page)
}
