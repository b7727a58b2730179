package events

import (
	"bytes"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"time"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

// line is a line of the file, which storage/formats.md describes. The first has the state, and each
// of the others an entry.
type line struct {
	State *state `json:"state,omitempty"`
	entry
}

// entry is a stored event. It never changes.
type entry struct {
	Event kctlmsg.Event `json:"event,omitzero"`
	size  int           // the length of the event's line in the file
}

// state records which time ranges are missing from a log.
type state struct {
	Begins       time.Time `json:"begins"`
	EvictedUntil time.Time `json:"thinned,omitzero"` // time of the newest evicted event
	CorruptUntil time.Time `json:"damaged,omitzero"` // events before this time were lost to corruption
}

// gaps lists the parts of the history after since that are missing.
func (s state) gaps(broker int32, since time.Time) (gaps []kctlmsg.EventGap) {
	for reason, until := range map[kctlmsg.EventGapReason]time.Time{
		kctlmsg.EventGapBeginsLater: s.Begins, kctlmsg.EventGapSizeLimit: s.EvictedUntil, kctlmsg.EventGapCorrupt: s.CorruptUntil,
	} {
		if !until.IsZero() && !until.Before(since) {
			gaps = append(gaps, kctlmsg.EventGap{Broker: broker, Reason: reason, Until: until})
		}
	}
	return gaps
}

// contents is what a log holds.
type contents struct {
	state
	entries []*entry // in insertion order
	bytes   int      // the total length of the entries' lines
}

func checksum(body []byte) string { return fmt.Sprintf("%08x", crc32.ChecksumIEEE(body)) }

func appendLine(b []byte, l line) []byte {
	body, _ := json.Marshal(l) // fails only after the year 9999; the line then counts as corrupt
	return fmt.Appendf(b, "%s %s\n", checksum(body), body)
}

// decode reads all lines that are intact, and reports whether more can be appended to the file. An
// incomplete last line is the normal result of a crash, and does not count as corruption.
func decode(b []byte, now time.Time) (s state, entries []*entry, intact bool) {
	intact = true
	afterCorruption := false
	for text := range bytes.Lines(b) {
		whole, finished := bytes.CutSuffix(text, []byte("\n"))
		sum, body, _ := bytes.Cut(whole, []byte(" "))
		var l line
		switch {
		case !finished:
			intact = false
		case string(sum) != checksum(body) || json.Unmarshal(body, &l) != nil:
			intact, afterCorruption = false, true
		case l.State != nil:
			s = *l.State
		case l.Event.ID != "":
			l.size = len(text)
			entries = append(entries, &l.entry)
			if afterCorruption {
				s.CorruptUntil, afterCorruption = later(s.CorruptUntil, l.Event.Time), false
			}
		}
	}
	if afterCorruption {
		s.CorruptUntil = now
	}
	if s.Begins.IsZero() {
		s.Begins, intact = now, false
		if len(entries) > 0 {
			s.Begins = entries[0].Event.Time
		}
	}
	return s, entries, intact
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
