package verify

import (
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/mirrorops/rawlog"
	"github.com/karstlog/karst/internal/ops/mirrorops/rawlog/rawlogtest"
)

func TestDifferencesBelowTheLogStartOffset(t *testing.T) {
	const six = "a=1 b=1 c=1 d=1 e=1 f=1"
	sourceFrom := func(start int64) func(logs) { return func(l logs) { l.source.Start = start } }
	keepsBytes := func(batches int) func(logs) {
		return func(l logs) { l.dest.Start, l.pair.Retention.Bytes = 2, int64(batches*len(l.dest.Batches[0])) }
	}
	cutOver := func(l logs) { l.pair.Compacted, l.pair.MirroredTo = true, 2 }
	for _, c := range []struct {
		name, source, dest string
		change             func(logs)
		outcome            Outcome
		note               string
	}{
		{
			"a later marker decides", "+a=1 abort +b=1 commit", "+a=1 gap +b=1 commit", sourceFrom(2), OutcomeIncomplete,
			"transaction that starts at offset 0 is unknown",
		},
		{
			"that marker is trimmed too", "+a=1 abort +b=1 commit c=1", "+a=1 gap +b=1 commit c=1", sourceFrom(4),
			OutcomeIncomplete, "transaction that starts at offset 0 is unknown",
		},
		{
			"no marker follows", "+a=1 commit b=1", "+a=1 gap b=1", sourceFrom(2), OutcomeDifferent,
			"starts at offset 0 is open in the destination",
		},
		{"nothing follows", "+a=1 commit", "+a=1 gap", sourceFrom(2), OutcomeDifferent, "starts at offset 0 is open in the destination"},
		{
			"a gap between transactions", "+a=1 commit x=1 +b=1 commit", "+a=1 commit gap +b=1 commit", sourceFrom(3),
			OutcomeEqual, "offsets below 3",
		},
		{"a transaction across the start", "+a=1 +b=1 commit", "+a=1 +b=1 commit", sourceFrom(1), OutcomeEqual, "offsets below 1"},
		{
			"the partition has failed", "a=1 b=1", "a=1 x=1", func(l logs) { l.source.Start, l.pair.Failure = 2, "why" },
			OutcomeDifferent, "has failed: why",
		},
		{"the marker is not copied yet", "+a=1 commit", "+a=1", nil, OutcomeIncomplete, "which follow an open transaction"},

		{"the copy is as large as retention.bytes", six, six, keepsBytes(4), OutcomeEqual, "2 records below offset 2"},
		{"the copy is smaller than retention.bytes", six, six, keepsBytes(5), OutcomeDifferent, "is missing offset 1"},
		{
			"one record has not expired", six, six, func(l logs) { l.dest.Start, l.pair.Retention.Ms = 2, 999 },
			OutcomeDifferent, "is missing offset 1",
		},
		{"trimmed by a client", six, six, func(l logs) { l.dest.Start, l.pair.MirroredTo = 2, 6 }, OutcomeEqual, "below offset 2"},

		{"deleted after the cut-over", "a=1 b=1", ". b=1 . c=1", cutOver, OutcomeEqual, "1 key that may have been deleted"},
		{"lost before the cut-over", "a=1 b=1", ". b=1 c=1", cutOver, OutcomeDifferent, "at offset 0, is missing"},
	} {
		r := run(t, c.source, c.dest, maxKeys, c.change)
		if r.Outcome != c.outcome || !strings.Contains(strings.Join(r.Notes, "; "), c.note) {
			t.Errorf("%s: %+v, want %s and %q", c.name, r, c.outcome, c.note)
		}
	}
}

func TestRecordsMayExpireWhileTheLogsAreCompared(t *testing.T) {
	now, copied := time.UnixMilli(1000), rawlogtest.New("a=1 b=1 c=1")
	c, err := PlanPartitionCheck(t.Context(), PartitionPair{
		Source: rawlogtest.New("a=1 b=1 c=1"), Destination: copied, MirroredTo: rawlog.OffsetStillMirroring,
		Retention: Retention{Ms: 100, Bytes: -1}, Now: func() time.Time { return now },
	})
	if err != nil {
		t.Fatal(err)
	}
	now, copied.Start = time.UnixMilli(1102), 2
	if r := c.Run(t.Context(), nil); r.Outcome != OutcomeEqual {
		t.Errorf("%+v", r)
	}
}

func TestCommonRetentionIsTheLongerOfBothClusters(t *testing.T) {
	side := func(policy, ms, bytes string) map[string]ops.ConfigRow {
		return map[string]ops.ConfigRow{
			"cleanup.policy": {Value: &policy}, "retention.ms": {Value: &ms}, "retention.bytes": {Value: &bytes},
		}
	}
	here := side("delete", "100", "50")
	for _, c := range []struct {
		source map[string]ops.ConfigRow
		want   Retention
	}{
		{here, Retention{Ms: 100, Bytes: 50}},
		{side("compact,delete", "300", "70"), Retention{Ms: 300, Bytes: 70}},
		{side("delete", "-1", "-1"), Retention{Ms: -1, Bytes: -1}},
		{side("compact", "100", "50"), Retention{Ms: -1, Bytes: -1}},
		{nil, Retention{Ms: -1, Bytes: -1}},
	} {
		if got := commonRetention(here, c.source); got != c.want {
			t.Errorf("%+v, want %+v", got, c.want)
		}
	}
}
