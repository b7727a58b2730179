package group

import (
	"reflect"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/karstlog/karst/internal/util/uuid"
)

// testDriver drives one group as internal/group/coordinator does, with an in-memory log. Records are encoded
// and decoded on their way through the log.
type testDriver struct {
	t    *testing.T
	conf Config
	g    *Group
	now  ClockReading

	hold    bool // writes stay uncommitted until commitOldest
	log     []Record
	open    []openWrite
	tickets CallID
	onReply func(Reply)
	onWrite func([]Record)
}

type openWrite struct {
	w  WriteID
	rs []Record
}

func newTestDriver(t *testing.T) *testDriver {
	s := &testDriver{t: t, conf: DefaultConfig(), now: ClockReading{Mono: time.Hour, Wall: 1_700_000_000_000}}
	s.g = New("g", &s.conf)
	s.onReply, s.onWrite = func(Reply) {}, func([]Record) {}
	return s
}

func (s *testDriver) ticket() CallID { s.tickets++; return s.tickets }

func (s *testDriver) decide(r Request) CallID {
	t := s.ticket()
	s.handle(s.g.Decide(s.now, t, r))
	return t
}

// handle does what a decision asks for.
func (s *testDriver) handle(d Decision) {
	for _, r := range d.Replies {
		s.onReply(r)
	}
	if (d.Write != 0) != (len(d.Records) > 0) {
		s.t.Fatalf("write %d with %d records", d.Write, len(d.Records))
	}
	if d.Write == 0 {
		return
	}
	s.onWrite(d.Records)
	s.open = append(s.open, openWrite{d.Write, d.Records})
	if !s.hold {
		s.commitOldest()
	}
}

// commitOldest commits the oldest write.
func (s *testDriver) commitOldest() {
	if len(s.open) == 0 {
		return
	}
	w := s.open[0]
	s.open = s.open[1:]
	for _, r := range w.rs {
		s.apply(r)
	}
	s.handle(s.g.OnWriteCommitted(s.now, w.w))
}

func (s *testDriver) apply(r Record) {
	back := roundTrip(s.t, r)
	s.log = append(s.log, back)
	s.g.Apply(back)
}

// roundTrip encodes and decodes a record.
func roundTrip(t *testing.T, r Record) Record {
	t.Helper()
	value := AppendValue(nil, r)
	if r.Tombstone() != (value == nil) {
		t.Fatalf("value of %+v is %x", r, value)
	}
	back, err := DecodeRecord(AppendKey(nil, r), value)
	if err != nil {
		t.Fatal(err)
	}
	if o, ok := r.(*OffsetRecord); ok && o.Offset != nil && !o.Offset.storesTopicID() {
		stored, offset := *o, *o.Offset
		offset.TopicID = uuid.UUID{}
		stored.Offset, r = &offset, &stored
	}
	if reflect.DeepEqual(r, back) { // much faster than cmp.Diff
		return back
	}
	if d := cmp.Diff(r, back, cmp.Comparer(func(a, b []byte) bool { return string(a) == string(b) })); d != "" {
		t.Fatalf("a record changes when it is stored (-want +got):\n%s", d)
	}
	return back
}

// advance moves the clock forward, and stops at each deadline on the way.
func (s *testDriver) advance(d time.Duration) {
	end := s.now.Mono + d
	for range 10_000 {
		at, ok := s.g.NextDeadline()
		if !ok || at > end {
			s.advanceTo(end)
			return
		}
		s.advanceTo(max(at, s.now.Mono))
		s.handle(s.g.Tick(s.now))
	}
	s.t.Fatal("deadlines without end")
}

func (s *testDriver) advanceTo(mono time.Duration) {
	s.now.Wall += (mono - s.now.Mono).Milliseconds()
	s.now.Mono = mono
}

// failover drops the group with everything that is not committed, and loads it from the log.
func (s *testDriver) failover() {
	s.open = nil
	s.g = New("g", &s.conf)
	for _, r := range s.log {
		s.g.Apply(r)
	}
	s.g.ResumeAsCoordinator(s.now)
}
