package console

import (
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/console/records"
)

// The links of a record list refer to fixed offsets. The query parameter "range" has the offsets of
// the whole list, "cursor" has those that are to be read, and "read" selects the mode. By default,
// a page shows the first records of the cursor in the list's order.
const (
	readBack = "back" // the last records of the cursor
	readPage = "page" // all records of the cursor, which an earlier request has shown as one page
)

// maxURLBytes is the length from which common proxies reject a URL.
const maxURLBytes = 8000

// cursorTopicSep separates the ranges of a cursor from its topic's id. Links that users saved from
// earlier releases have only the ranges.
const cursorTopicSep = "~"

func (b recordBrowser) formatCursor(c records.Cursor) string {
	return c.String() + cursorTopicSep + b.ID.String()
}

func (b recordBrowser) parseCursor(text string) (records.Cursor, error) {
	ranges, id, named := strings.Cut(text, cursorTopicSep)
	if named && id != b.ID.String() {
		return nil, invalid("The topic was recreated after these records were loaded. Start again from the first page.")
	}
	if ranges == "" {
		return records.Cursor{}, nil
	}
	c, err := records.ParseCursor(ranges, len(b.Partitions))
	if err != nil {
		return nil, invalid("%v", err)
	}
	return c, nil
}

func (s *search) readsBackward() bool { return s.newestFirst != (s.mode == readBack) }

// resume takes the list and the cursor from the page's URL, and warns of missing offsets.
func (s *search) resume() (err error) {
	if s.cursor, err = s.parseCursor(s.v.param("cursor")); err != nil {
		return err
	}
	var problems []error
	if text := s.v.param("range"); text != "" {
		if s.list, err = s.parseCursor(text); err != nil {
			return err
		}
		for _, p := range slices.Sorted(maps.Keys(s.bounds)) {
			if _, listed := s.list[p]; !listed {
				problems = append(problems, fmt.Errorf("partition %d was not available when this list was opened", p))
			}
		}
	}
	for _, p := range slices.Sorted(maps.Keys(s.cursor.NonEmptyRanges())) {
		r := s.cursor[p]
		now, known := s.bounds[p]
		if known && r.To > now.To {
			return invalid("Partition %d no longer contains offset %d. The topic may have been recreated. Start "+
				"again from the first page.", p, r.To-1)
		}
		if end := min(now.From, r.To); r.From < end {
			problems = append(problems,
				fmt.Errorf("offsets %d to %d of partition %d were deleted after this list was opened", r.From, end-1, p))
			s.cursor[p] = records.OffsetRange{From: end, To: r.To}
			if s.newestFirst && s.mode != readBack { // the following pages need not repeat the warning
				s.list[p] = records.OffsetRange{From: end, To: s.list[p].To}
			}
		}
	}
	s.v.warnIfIncomplete(errors.Join(problems...))
	return nil
}

// locatePage sets the offsets of the page and of its neighbours, given what its scan has not read.
func (s *search) locatePage(unread records.Cursor) {
	// A link to the next page omits the partitions that have been read to the end of the list. The
	// other links omit those that are at its beginning.
	s.page = s.list.ScanStart(s.newestFirst == (s.mode == readBack || s.mode == readPage))
	maps.Copy(s.page, s.cursor.ScannedRanges(unread, s.readsBackward()))
	s.list.ExtendToCover(s.page)
	if s.mode != readBack {
		s.list.ExtendToCover(unread)
	}
	s.next, s.prev = s.list.RangesAfterPage(s.page, s.newestFirst), s.bounds.RangesAfterPage(s.page, !s.newestFirst)
}

// pinURL replaces the page's URL with one that always shows the same records, so that the links
// derived from it do so too. Call restore before the page's forms are rendered.
func (s *search) pinURL() (restore func()) {
	requested := s.v.URL
	shown, edge := maps.Clone(s.page), s.list.ScanStart(s.newestFirst)
	maps.DeleteFunc(shown, func(p int32, r records.OffsetRange) bool { return r == edge[p] })
	address := s.v.With("at", s.start, "range", s.formatCursor(s.list), "read", readPage, "cursor", s.formatCursor(shown))
	if pinned, err := url.Parse(address); err == nil {
		s.v.URL = pinned
	}
	return func() { s.v.URL = requested }
}

// cursorURL returns the URL that reads a cursor, or "" if the cursor is empty. Call pinURL first.
func (s *search) cursorURL(mode string, c records.Cursor) string {
	if len(c) == 0 {
		return ""
	}
	address := s.v.With("read", mode, "cursor", s.formatCursor(c))
	if mode == "" && len(address) > maxURLBytes { // the next page needs the range only for its total
		return s.v.With("read", "", "cursor", s.formatCursor(c), "range", "")
	}
	return address
}
