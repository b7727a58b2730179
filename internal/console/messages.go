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
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/console/records"
	"github.com/karstlog/karst/internal/console/recordview"
	"github.com/karstlog/karst/internal/console/userconn"
	"github.com/karstlog/karst/internal/ops/recordops"
	"github.com/karstlog/karst/protocol/batch"
)

var (
	nameField      = page.Field{Name: "name", Type: "hidden"}
	partitionField = page.Field{Name: "partition", Label: "Partition", Hint: "all"}
)

func messagesPage(v *request, t *metadata.Topic) error {
	v.pinTime("at")
	produceForm(v, t)
	if v.redirect != "" {
		return nil
	}
	if err := v.requireRecordAccess(t); err != nil {
		return err
	}
	b, err := newRecordBrowser(v, t)
	if err := cmp.Or(recordview.AddSearchForm(v.Page, b.protoMessages), err); err != nil { // the form also accompanies an error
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
	if warning := b.filter.MissedMatchesWarning(); warning != "" {
		v.warnIfIncomplete(errors.New(warning))
	}
	if missing := b.filter.DescribeMissingFields(); missing != "" {
		v.AddNote(page.ToneWarn, "Fields: "+missing+".")
	}
	return cmp.Or(err, s.show(err != nil))
}

// search is the state and the result of reading one page of records.
type search struct {
	recordBrowser
	newestFirst bool
	mode        string                  // the query parameter "read"
	start       string                  // the parameter "at", with a relative time resolved
	bounds      records.Cursor          // the current start and end offsets
	list        records.Cursor          // the offsets of all pages
	cursor      records.Cursor          // what is to be read
	place       recordops.KeyPartitions // of the key that is searched for

	found      []*records.Record
	page       records.Cursor // the offsets that this page covers, in every partition of the list
	next, prev records.Cursor
}

func (b recordBrowser) planSearch() (s *search, err error) {
	v := b.v
	from := cmp.Or(v.param("from"), "newest")
	if v.param("at") != "" && (from == "newest" || from == "oldest") {
		v.AddNote(page.ToneWarn, "The offset or time was ignored. To use it, set the From field to offset or time.")
	}
	bounds, missing := b.OffsetRanges(v.ctx)
	s = &search{
		recordBrowser: b, newestFirst: from == "newest", mode: v.param("read"), start: v.param("at"),
		bounds: bounds, list: maps.Clone(bounds),
	}
	if !s.newestFirst && v.param("range") == "" {
		if err = s.seek(from, v.param("at")); errors.As(err, new(httpError)) {
			return nil, err
		}
		missing = cmp.Or(missing, err)
	}
	v.warnIfIncomplete(missing)
	s.cursor = maps.Clone(s.list)
	if v.param("cursor") != "" {
		if err := s.resume(); err != nil {
			return nil, err
		}
	}
	if b.filter.Key != nil && !b.filter.Invert && v.param("partition") == "" && s.mode != readPage {
		s.place = b.keyPartitions(bounds)
	}
	return s, nil
}

// run reads the page of records. A search for a key begins in the partitions to which producers
// write that key, and then fills the page from the other partitions.
func (s *search) run() (err error) {
	if s.filter.IsSet() {
		s.Direct = &records.DirectFetcher{ClientID: userconn.ClientID, Dial: s.dial}
		defer s.Direct.Close()
	}
	limits := scanLimits{backward: s.readsBackward(), records: page.RowsPerPage, time: scanTime, eager: true}
	if s.mode == readPage { // the limits must not end the scan sooner than they did the first time
		limits.records, limits.time, limits.eager = 2*page.RowsPerPage, 3*scanTime, false
	}
	first, others := maps.Clone(s.cursor), records.Cursor{}
	for p, r := range s.cursor.NonEmptyRanges() {
		if s.place.Partitions != nil && !slices.Contains(s.place.Partitions, p) {
			delete(first, p)
			others[p] = r
		}
	}
	found, rest, err := s.scan(first, limits)
	if len(others) > 0 && len(found) < page.RowsPerPage && (len(rest) == 0 || err != nil) {
		if len(found) > 0 {
			limits.records, limits.time = page.RowsPerPage-len(found), shortScanTime
		}
		more, unread, failure := s.scan(others, limits)
		found, others, err = append(found, more...), unread, cmp.Or(err, failure)
	}
	maps.Copy(others, rest)
	s.found = records.MergeByTimestamp(found, s.newestFirst)
	s.locatePage(others)
	if s.mode == readPage && len(others) > 0 && err == nil {
		s.v.warnIfIncomplete(errors.New("some of its offsets were not read, and are now part of the next page"))
	}
	return err
}

func (s *search) dial(ctx context.Context, to metadata.BrokerID) (net.Conn, error) {
	return s.v.Relay.Dial(ctx, s.v.identity(), to)
}

func (s *search) summary() string {
	if !s.filter.IsSet() {
		return ""
	}
	all := s.list.OffsetCount()
	count := page.FormatCount
	if s.v.ExportFormat() != "" {
		count = func(n int64) string { return fmt.Sprint(n) }
	}
	text := fmt.Sprintf("Searched %s of %s offsets. Matching records: %d.", count(all-s.next.OffsetCount()), count(all),
		len(s.found))
	if s.place.Reason != "" {
		text += " The search reads " + s.place.Reason + "."
	}
	return text
}

func (s *search) show(failed bool) error {
	v := s.v
	if shown := s.page.NonEmptyRanges(); len(shown) > 0 {
		v.Command = s.kctlCommand(rangeFlags(shown), s.wantsUncommitted())
	}
	latest := v.With("range", "", "cursor", "", "read", "")
	defer s.pinURL()()
	v.More = s.cursorURL("", s.next)
	if v.ExportFormat() != "" {
		if s.filter.IsSet() {
			v.AddNote(page.ToneInfo, s.summary())
		}
		s.exportMessages(s.found)
		return nil
	}
	l := recordview.List{
		Records: s.lines(s.found), Summary: s.summary(), Empty: s.emptyText(failed),
		Address: v.With(), JSON: v.With("format", "json"), CSV: v.With("format", "csv"),
		Pager: recordview.Pager{Older: s.cursorURL(readBack, s.prev), Newer: v.More},
	}
	if s.newestFirst {
		l.Pager.Older, l.Pager.Newer = l.Pager.Newer, l.Pager.Older
	}
	if len(s.bounds.RangesAfterPage(s.list, false)) > 0 {
		l.Latest = latest
	}
	l.Subjects = s.suggestSubjects(l.Records)
	var newest []byte
	if i := slices.IndexFunc(s.found, func(r *records.Record) bool { return r.Value != nil }); i >= 0 {
		view := s.codec.DecodeLazily(v.ctx, &s.found[i].Record)
		newest = view.Value().DisplayValue()
		suggestSchemas(v, view)
	}
	l.SuggestColumns(v.Page, s.style.Columns, newest)
	return l.AddToPage(v.Page)
}

func (s *search) emptyText(failed bool) string {
	switch {
	case failed:
		return "The records could not be read."
	case s.mode == readBack && len(s.prev) > 0:
		return "No records found yet. Continue in the same direction to search the remaining offsets."
	case len(s.next) > 0:
		return "No records found yet. Click Continue to search the remaining offsets."
	case !s.newestFirst && s.list.OffsetCount() == 0 && len(s.prev) > 0:
		return "The start position is after the last record. Click Older to see the records before it."
	case s.filter.IsSet():
		return "No matching records in the searched range."
	}
	return "No records."
}

// seek moves the start of the list to a position. It removes the partitions whose lookup by time
// fails, and returns that error.
func (s *search) seek(kind, at string) (err error) {
	v, c := s.v, s.list
	var offset int64
	var byTime map[int32]int64
	switch kind {
	case "oldest":
	case "offset":
		offset, err = requiredNumber[int64]("Offset", at)
	case "time":
		var when time.Time
		if when, err = v.timeParam("at"); err == nil {
			byTime, err = s.OffsetsForTimestamp(v.ctx, when.UnixMilli())
		}
		s.start = when.Format("2006-01-02 15:04:05.999 -07:00")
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
		c[p] = records.OffsetRange{From: min(max(from, r.From), r.To), To: r.To}
	}
	return err
}

func recordPage(v *request, t *metadata.Topic) error {
	if err := v.requireRecordAccess(t); err != nil {
		return err
	}
	v.addQueryForm("Show", nameField,
		page.Field{Name: "partition", Label: "Partition"}, page.Field{Name: "offset", Label: "Offset"},
		page.Field{Name: "as", Label: "Show as", Options: []string{"json", "text", "hex"}},
		page.Field{Name: recordview.ParamProtoSubject, Label: "Protobuf subject", Hint: "none", Folded: true},
		page.Field{Name: recordview.ParamProtoMessage, Label: "Protobuf message", Folded: true},
		page.Field{Name: recordview.ParamKeyProtoSubject, Label: "Key Protobuf subject", Hint: "none", Folded: true},
		page.Field{Name: recordview.ParamKeyProtoMessage, Label: "Key Protobuf message", Folded: true})
	v.Query.Fold = "Decode Protobuf without a schema id"
	b, err := newRecordBrowser(v, t)
	_, badPartition := requiredNumber[int32]("Partition", v.param("partition"))
	offset, badOffset := requiredNumber[int64]("Offset", v.param("offset"))
	if err := cmp.Or(err, badPartition, badOffset); err != nil {
		return err
	}
	bounds, err := b.OffsetRanges(v.ctx)
	if err != nil {
		return err
	}
	log := bounds[b.OnlyPartition]
	var found []*records.Record
	if log.From <= offset && offset < log.To {
		found, _, err = b.scan(records.Cursor{b.OnlyPartition: {From: offset, To: offset + 1}},
			scanLimits{records: 1, time: scanTime})
	}
	if err == nil && v.ExportFormat() == "" {
		pager := recordview.Pager{Older: b.neighbour(bounds, offset, true), Newer: b.neighbour(bounds, offset, false)}
		err = pager.AddToPage(v.Page)
	}
	if len(found) == 0 || err != nil {
		return cmp.Or(err, noRecordError(b.OnlyPartition, offset, log))
	}
	r := found[0]
	resendForm(v, t, &r.Record)
	v.AddTile("Time", r.Timestamp)
	v.AddTile("Compression", batch.Codec(r.Attrs.CompressionType()))
	v.AddTile("Producer", offsetCell(r.ProducerID))
	v.AddTile("Leader epoch", offsetCell(int64(r.LeaderEpoch)))
	v.AddTile("Transactional", r.Attrs.IsTransactional())
	if r.State != "" {
		v.AddTile("State", badge(page.ToneWarn, string(r.State)))
	}
	v.Command = b.kctlCommand(fmt.Sprintf("--start %d --num 1 --partitions %d", offset, b.OnlyPartition), r.State != "")
	view := b.codec.DecodeLazily(v.ctx, &r.Record)
	if v.ExportFormat() != "" {
		b.exportRecord(view)
		return nil
	}
	b.style.Whole = true
	return b.style.FormatRecord(r, view).AddToPage(v.Page)
}

// neighbour returns the URL of the record before or after an offset, or "" if there is none. If the
// scan does not finish, it returns the URL of the first offset that it has not read.
func (b recordBrowser) neighbour(log records.Cursor, offset int64, backward bool) string {
	passed := records.Cursor{b.OnlyPartition: {From: offset, To: min(offset, log[b.OnlyPartition].To) + 1}}
	limits := scanLimits{backward: backward, records: 1, time: shortScanTime}
	found, rest, _ := b.scan(log.RangesAfterPage(passed, backward), limits) // the linked page reports a failure
	switch {
	case len(found) > 0:
		offset = found[0].Offset
	case len(rest) == 0:
		return ""
	case backward:
		offset = rest[b.OnlyPartition].To - 1
	default:
		offset = rest[b.OnlyPartition].From
	}
	return b.v.With("offset", fmt.Sprint(offset), "resend", "")
}

func noRecordError(partition int32, offset int64, log records.OffsetRange) error {
	reason := "The offset belongs to a transaction marker, or compaction has removed its record."
	switch {
	case log.From == log.To:
		reason = fmt.Sprintf("Partition %d is empty, and its next record will have offset %d.", partition, log.To)
	case offset >= log.To:
		reason = fmt.Sprintf("The last offset in partition %d is %d.", partition, log.To-1)
	case offset < log.From:
		reason = fmt.Sprintf("The records before offset %d in partition %d have been deleted.", log.From, partition)
	}
	return httpErrorf(http.StatusNotFound, "There is no record at offset %d. %s", offset, reason)
}
