package verify

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/ops/mirrorops/rawlog"
	"github.com/karstlog/karst/internal/ops/mirrorops/rawlog/rawlogtest"
	"github.com/karstlog/karst/protocol/batch"
)

type logs struct {
	source, dest *rawlogtest.Log
	pair         *PartitionPair
}

func run(t *testing.T, source, copied string, keys int, change func(logs)) Result {
	t.Helper()
	l := logs{rawlogtest.New(source), rawlogtest.New(copied), nil}
	l.pair = &PartitionPair{Source: l.source, Destination: l.dest, MirroredTo: rawlog.OffsetStillMirroring}
	l.pair.Retention, l.pair.Now = Retention{Ms: -1, Bytes: -1}, func() time.Time { return time.UnixMilli(2000) }
	if change != nil {
		change(l)
	}
	c, err := PlanPartitionCheck(t.Context(), *l.pair)
	if err != nil {
		t.Fatal(err)
	}
	c.maxKeys = keys
	over := make(chan struct{})
	close(over)
	return c.Run(t.Context(), over)
}

// once changes a log before its first fetch at or after an offset.
func once(l *rawlogtest.Log, at int64, change func()) {
	l.BeforeFetch = func(offset int64) error {
		if offset >= at {
			l.BeforeFetch = nil
			change()
		}
		return nil
	}
}

// `verify` never reports records as equal that it did not compare, even while both logs are
// written, trimmed and compacted.
func TestPartitionComparisonOutcomes(t *testing.T) {
	compacted := func(l logs) { l.pair.Compacted = true }
	const six = "a=1 b=1 c=1 d=1 e=1 f=1"
	for _, c := range []struct {
		name, source, dest string
		change             func(logs)
		outcome            Outcome
		records            int64
		note               string
	}{
		{"equal", "a=1 +b=1 abort +c=1 commit d", "a=1 +b=1 abort +c=1 commit d", nil, OutcomeEqual, 4, ""},
		{"no records", "", "", nil, OutcomeEmpty, 0, ""},
		{"value", "a=1 b=1", "a=1 b=2", nil, OutcomeDifferent, 1, "offset 1 has a different value"},
		{"null is not empty", "a", "a=", nil, OutcomeDifferent, 0, "a different value"},
		{"key", "a=1", "b=1", nil, OutcomeDifferent, 0, "a different key"},
		{"outcome", "+a=1 commit", "+a=1 abort", nil, OutcomeDifferent, 0, "a different transaction outcome"},
		{"missing", "a=1 a=2 a=3", "a=1 . a=3", nil, OutcomeDifferent, 2, "offset 1 is missing from the destination"},
		{"missing at the end", "a=1 a=2", "a=1 .", nil, OutcomeDifferent, 1, "offset 1 is missing from the destination"},
		{"extra", ". a=2", "a=1 a=2", nil, OutcomeDifferent, 1, "offset 0 exists only in the destination"},
		{"longer", "a=1", "a=1 a=2", nil, OutcomeDifferent, 1, "offsets 1 to 1, which the source does not have"},
		{"behind", six, "a=1 b=1", nil, OutcomeIncomplete, 2, "2 to 5, which have not been copied yet"},
		{"open transaction", "a=1 +b=1 c=1", "a=1 +b=1 c=1", nil, OutcomeIncomplete, 1, "1 to 2, which follow an open transaction"},
		{"unreadable", six, six, func(l logs) {
			l.dest.BeforeFetch = func(offset int64) error {
				return map[int64]error{4: errors.New("no leader")}[offset]
			}
		}, OutcomeIncomplete, 4, "not compared: the destination: no leader"},
		{"a broker that sends nothing", six, six, func(l logs) {
			l.source.Batches = l.source.Batches[:2]
		}, OutcomeIncomplete, 2, "returned no records at offset 2"},

		{"written meanwhile", six, six, func(l logs) { once(l.source, 2, func() { l.source.AppendScript("g=1") }) }, OutcomeEqual, 6, ""},
		{"source trimmed", six, six, func(l logs) { l.source.Start = 2 }, OutcomeEqual, 4, "offsets below 2"},
		{"all trimmed", six, six, func(l logs) { l.source.Start = 6 }, OutcomeEmpty, 0, "offsets below 6"},
		{"source trimmed meanwhile", six, six, func(l logs) {
			once(l.source, 2, func() { l.source.Start = 5 })
		}, OutcomeEqual, 3, "3 records below offset 5"},
		{"both trimmed meanwhile", six, six, func(l logs) {
			once(l.dest, 2, func() { l.source.Start, l.dest.Start = 4, 4 })
		}, OutcomeEqual, 4, "2 records below offset 4"},
		{"copy trimmed too early", six, six, func(l logs) { l.dest.Start = 2 }, OutcomeDifferent, 4, "is missing offset 1"},
		{"copy's retention", six, six, func(l logs) {
			l.dest.Start, l.pair.Retention.Ms = 2, 998
		}, OutcomeEqual, 4, "2 records below offset 2"},

		{"after the cut-over", "a=1", "a=1 b=1", func(l logs) { l.pair.MirroredTo = 1 }, OutcomeEqual, 1, "offsets 1 and later"},
		{"late write", "a=1 b=1", "a=1 b=1", func(l logs) { l.pair.MirroredTo = 1 }, OutcomeDifferent, 1, "never copied"},
		{"after back", "a=1 b=1", "a=1 b=1", func(l logs) {
			l.pair.MirroredTo, l.pair.Returned = 1, true
		}, OutcomeEqual, 1, "1 and later"},

		{"compacted differently", ". b=1 a=2 b=2", "a=1 . a=2 b=2", compacted, OutcomeEqual, 2, ""},
		{"tombstone removed", ". . b=1", "a=1 a b=1", compacted, OutcomeEqual, 1, ""},
		{"aborted record removed", "a=1 . abort", "a=1 +a=2 abort", compacted, OutcomeEqual, 1, ""},
		{"last value lost", "a=1 b=1 a=2", "a=1 b=1 .", compacted, OutcomeDifferent, 2, "latest value on the source, at offset 2"},
		{"replaced by an aborted record", "a=1 +a=2 abort", ". +a=2 abort", compacted, OutcomeDifferent, 1, "at offset 0"},
		{"tombstone missed", ". . b=1", "a=1 . b=1", compacted, OutcomeDifferent, 1, "latest value in the destination, at offset 0"},
		{"tombstone lost", "a=1 a b=1", "a=1 . b=1", compacted, OutcomeDifferent, 2, "latest value in the destination, at offset 0"},
		{"replaced behind the range", six, six, func(l logs) {
			compacted(l)
			once(l.source, 2, func() { l.source.AppendScript("e=2").CompactBatch(4) })
		}, OutcomeEqual, 5, ""},
		{"tombstone removed meanwhile", "a=1 b=1 c=1 a", "a=1 b=1 c=1 a", func(l logs) {
			compacted(l)
			once(l.source, 2, func() { l.source.CompactBatch(0); l.source.CompactBatch(3) })
		}, OutcomeEqual, 3, ""},
	} {
		r := run(t, c.source, c.dest, maxKeys, c.change)
		notes := strings.Join(r.Notes, "; ")
		if r.Outcome != c.outcome || r.Records != c.records || !strings.Contains(notes, c.note) ||
			c.note == "" && notes != "" {
			t.Errorf("%s: %+v, want %s, %d records, %q", c.name, r, c.outcome, c.records, c.note)
		}
	}
}

func TestTimestampsAndHeadersAreCompared(t *testing.T) {
	headers := func(value []byte) []batch.Header { return []batch.Header{{Key: []byte("h"), Value: value}} }
	for note, copied := range map[string]batch.Record{
		"offset 0 has a different timestamp": {Timestamp: -1, Headers: headers(nil)},
		"offset 0 has different headers":     {Timestamp: 5, Headers: headers([]byte{})},
	} {
		r := run(t, "", "", maxKeys, func(l logs) {
			l.source.AppendBatch(rawlogtest.BuildBatch(batch.BuilderOptions{Codec: batch.LZ4},
				batch.Record{Timestamp: 5, Headers: headers(nil)}))
			l.dest.AppendBatch(rawlogtest.BuildBatch(batch.BuilderOptions{}, copied))
		})
		if r.Outcome != OutcomeDifferent || r.Notes[0] != note {
			t.Errorf("%+v, want %s", r, note)
		}
	}
}

func TestAllKeysAreComparedInSeveralPasses(t *testing.T) {
	var source, copied strings.Builder
	for i := range 30 {
		fmt.Fprintf(&source, "lost%d=1 gone%d=1 gone%d ", i, i, i)
		copied.WriteString(". . . ")
	}
	r := run(t, source.String(), copied.String(), 10, func(l logs) { l.pair.Compacted = true })
	if r.Differences != 30 || r.Compacted != 90 || len(r.Notes) != maxDescribed {
		t.Errorf("%+v, want 30 differences", r)
	}
}
