package archive

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/storage/files"
)

var uploadNow = time.UnixMilli(100_000_000_000)

func ago(d time.Duration) int64 { return uploadNow.Add(-d).UnixMilli() }

// tieredLeader has archived [0, 100), and 50 recent bytes are pending in its active segment. A full
// data object has 1,000 bytes.
func tieredLeader() UploadPlanner {
	return UploadPlanner{
		Tiered: true, LocalAge: -1, LocalBytes: -1,
		Retention: config.Retention{Delete: true, Age: -1, Bytes: -1}, DataObjectBytes: 1000, MaxWait: time.Hour,
		Pointer: metadata.ArchivePointer{
			Catalog: metadata.ObjectName{ArchiveVersion: metadata.ArchiveVersion{Generation: 1}},
			End:     100, Bytes: 500,
		},
		End: 110, Bytes: 550, Pending: []SegmentSpan{{Start: 100, End: 110, Bytes: 50, TimestampMillis: ago(time.Minute)}},
	}
}

func backedUp(l *UploadPlanner)  { l.TopicArchive = config.TopicArchive{Backup: true} }
func compacted(l *UploadPlanner) { backedUp(l); l.Retention.Compact = true }
func turnedOff(l *UploadPlanner) { l.TopicArchive = config.TopicArchive{} }

// threeSegments adds two pending closed segments, which are three and two hours old.
func threeSegments(l *UploadPlanner) {
	l.End, l.Pending = 130, []SegmentSpan{
		{100, 110, 300, ago(3 * time.Hour), true, ago(3 * time.Hour)},
		{110, 120, 300, ago(2 * time.Hour), true, ago(2 * time.Hour)},
		{120, 130, 50, ago(0), false, ago(0)},
	}
}

func startAt(start int64) func(*UploadPlanner) {
	return func(l *UploadPlanner) {
		l.Start, l.LocalStart = start, start
		l.Pending[0].Start = max(start, l.Pending[0].Start)
	}
}

type changes []func(*UploadPlanner)

func (cs changes) leader() *UploadPlanner {
	l := tieredLeader()
	for _, c := range cs {
		c(&l)
	}
	return &l
}

func checkPlan(t *testing.T, name string, got UploadPlan, err error, want UploadPlan, wantErr string) {
	t.Helper()
	if got != want || (err == nil) != (wantErr == "") || err != nil && !strings.Contains(err.Error(), wantErr) {
		t.Errorf("%s: got %+v, %v; want %+v, %q", name, got, err, want, wantErr)
	}
}

func TestPlanPeriodicUpload(t *testing.T) {
	waited := func(l *UploadPlanner) { l.PendingFor = time.Hour }
	never := func(l *UploadPlanner) { l.Pointer, l.Pending[0].Start = metadata.ArchivePointer{}, 0 }
	rest, closed := UploadPlan{Write: true, From: 100, Due: 110, End: 110}, UploadPlan{Write: true, From: 100, Due: 120, End: 130}
	first, whole := rest, UploadPlan{Write: true, Due: 110, End: 110, Reset: true, FullLog: true}
	for _, c := range []struct {
		name string
		changes
		want UploadPlan
		err  string
	}{
		{name: "a few fresh records wait"},
		{"they have waited long enough", changes{waited}, rest, ""},
		{"local retention asks", changes{func(l *UploadPlanner) { l.LocalAge = time.Second }}, rest, ""},
		{
			"a piece is full",
			changes{func(l *UploadPlanner) { l.Pending[0].Bytes = 1000 }},
			UploadPlan{Write: true, From: 100, Due: 101, End: 110},
			"",
		},
		{"segments have closed", changes{threeSegments}, closed, ""},
		{"the first upload", changes{never, waited}, UploadPlan{Write: true, Due: 110, End: 110, Reset: true}, ""},
		{"a new leader's high watermark is behind", changes{waited, func(l *UploadPlanner) { l.End, l.Start = 90, 5 }}, UploadPlan{}, ""},

		{"a lag in time", changes{threeSegments, waited, func(l *UploadPlanner) { l.CopyLag = 150 * time.Minute }}, first, ""},
		{"a lag in bytes", changes{threeSegments, func(l *UploadPlanner) { l.CopyLagBytes = 350 }}, first, ""},
		{"neither lag is reached", changes{
			threeSegments, waited,
			func(l *UploadPlanner) { l.CopyLag, l.CopyLagBytes = 4*time.Hour, 351 },
		}, UploadPlan{}, ""},
		{"a backup is not delayed", changes{
			threeSegments,
			func(l *UploadPlanner) { l.CopyLag, l.Backup = 4*time.Hour, true },
		}, closed, ""},
		{"copies are disabled", changes{threeSegments, func(l *UploadPlanner) { l.CopyDisabled = true }}, UploadPlan{}, ""},
		{"a backup overrides that", changes{
			threeSegments,
			func(l *UploadPlanner) { l.CopyDisabled, l.Backup = true, true },
		}, closed, ""},

		{"the start has moved", changes{startAt(40)}, UploadPlan{Write: true, From: 100, Due: 100, End: 110}, ""},
		{
			"also without copies",
			changes{startAt(40), func(l *UploadPlanner) { l.CopyDisabled = true }},
			UploadPlan{Write: true, From: 100, Due: 100, End: 100},
			"",
		},
		{
			"retention has passed the archive",
			changes{backedUp, startAt(105)},
			UploadPlan{Write: true, From: 105, Due: 105, End: 110, Reset: true},
			"",
		},
		{
			"the pointer is older than the disk",
			changes{waited, func(l *UploadPlanner) { l.LocalStart = 105 }},
			UploadPlan{},
			"offsets 100 to 104 are neither",
		},

		{"turned off", changes{turnedOff}, UploadPlan{Clear: true}, ""},
		{"turned off and cleared", changes{turnedOff, never}, UploadPlan{}, ""},
		{"the archive has the only copy", changes{turnedOff, func(l *UploadPlanner) { l.LocalStart = 50 }}, UploadPlan{}, ""},

		{"the log has diverged", changes{func(l *UploadPlanner) { l.Diverged = true }}, UploadPlan{Clear: true}, ""},
		{
			"and lacks archived records",
			changes{waited, func(l *UploadPlanner) { l.Diverged, l.LocalStart = true, 50 }},
			UploadPlan{},
			"has diverged",
		},

		{"a compacted log goes at once and whole", changes{compacted, never}, whole, ""},
		{"then in pieces", changes{compacted, waited, func(l *UploadPlanner) { l.CompactedUpTo = 100 }}, rest, ""},
		{"until they are twice its size", changes{compacted, func(l *UploadPlanner) { l.Bytes = 249 }}, whole, ""},
		{"compaction has passed the pointer", changes{compacted, func(l *UploadPlanner) { l.CompactedUpTo = 101 }}, whole, ""},
		{
			"failures hold compaction back",
			changes{compacted, waited, func(l *UploadPlanner) { l.FailingFor = 5 * time.Hour }},
			rest, "",
		},
		{"for six hours", changes{compacted, func(l *UploadPlanner) { l.FailingFor = 6 * time.Hour }}, UploadPlan{Clear: true}, ""},
		{
			"or until the disk is full",
			changes{compacted, func(l *UploadPlanner) { l.FailingFor, l.DiskFull = 1, true }},
			UploadPlan{Clear: true},
			"",
		},
		{"a full disk alone clears nothing", changes{compacted, waited, func(l *UploadPlanner) { l.DiskFull = true }}, rest, ""},
		{
			"only compacted logs give up",
			changes{waited, func(l *UploadPlanner) { l.FailingFor, l.DiskFull = 7*time.Hour, true }},
			rest, "",
		},
	} {
		got, err := c.leader().PlanPeriodicUpload(uploadNow)
		checkPlan(t, c.name, got, err, c.want, c.err)
	}
}

func TestPlanBackupUpload(t *testing.T) {
	for _, c := range []struct {
		name string
		changes
		backupEnd int64
		want      UploadPlan
		err       string
	}{
		{"exactly to the cut", changes{backedUp, threeSegments}, 115, UploadPlan{Write: true, From: 100, Due: 115, End: 115}, ""},
		{"it is there", changes{backedUp}, 100, UploadPlan{}, ""},
		{
			"deleted records are trimmed",
			changes{backedUp, startAt(7)},
			100,
			UploadPlan{Write: true, From: 100, Due: 100, End: 100},
			"",
		},
		{
			"retention has passed it",
			changes{backedUp, startAt(108)},
			105,
			UploadPlan{Write: true, From: 108, Due: 108, End: 108, Reset: true},
			"",
		},
		{"the archive has passed it", changes{backedUp}, 99, UploadPlan{}, "must end at offset 99 to be consistent"},
		{
			"compaction has passed it",
			changes{compacted, func(l *UploadPlanner) { l.CompactedUpTo = 106 }},
			105,
			UploadPlan{},
			"already compacted",
		},
		{"it is not committed", changes{backedUp}, 111, UploadPlan{}, "but the backup ends at offset 111"},
		{"no backup", nil, 105, UploadPlan{}, "no longer backed up"},
	} {
		got, err := c.leader().PlanBackupUpload(c.backupEnd)
		checkPlan(t, c.name, got, err, c.want, c.err)
	}
}

func TestRetentionCountsEachOffsetOnce(t *testing.T) {
	dataObjects := []DataObject{
		{End: 40, Bytes: 200, MaxMillis: ago(5 * time.Hour), UploadedMillis: ago(290 * time.Minute)},
		{Start: 40, End: 100, Bytes: 300, MaxMillis: ago(-time.Hour), UploadedMillis: ago(4 * time.Hour)},
	}
	bytes := func(n int64) func(*UploadPlanner) { return func(l *UploadPlanner) { l.Retention.Bytes = n } }
	age := func(d time.Duration) func(*UploadPlanner) { return func(l *UploadPlanner) { l.Retention.Age = d } }
	for _, c := range []struct {
		name string
		changes
		want int64
	}{
		{"no limit", nil, 0},
		{"a piece goes only whole", changes{bytes(951)}, 0}, // of 1,150 bytes
		{"the first piece", changes{bytes(950)}, 40},
		{"also what is not archived", changes{bytes(350)}, 110},
		{"never the newest by size", changes{bytes(0)}, 120},
		{"too young", changes{age(5 * time.Hour)}, 0},
		{"by age", changes{age(270 * time.Minute)}, 40},
		{"a future timestamp counts from the upload", changes{age(210 * time.Minute)}, 100},
		{"a young piece keeps those after it", changes{
			age(270 * time.Minute),
			func(l *UploadPlanner) { l.Pending[0].TimestampMillis = 0 },
		}, 40},
		{"a restore holds it", changes{age(0), func(l *UploadPlanner) { l.Hold = true }}, 0},
		{"no policy", changes{age(0), func(l *UploadPlanner) { l.Retention.Delete = false }}, 0},
		{"the log's own business", changes{age(0), backedUp}, 0},
	} {
		l := append(changes{threeSegments}, c.changes...).leader()
		l.Pointer = (&Catalog{End: 100, DataObjects: dataObjects}).ArchivePointer(l.Pointer.Catalog, 1)
		if may, got := l.IsRetentionDue(uploadNow), l.RetentionStartOffset(uploadNow, dataObjects); got != c.want || may != (c.want > 0) {
			t.Errorf("%s: the start is %d, and MayExpire is %t; want %d", c.name, got, may, c.want)
		}
	}
}

func TestTieredRecordsWithOldTimestampsHaveAGracePeriod(t *testing.T) {
	const day, month = 24 * time.Hour, 30 * 24 * time.Hour
	type check struct {
		after time.Duration
		start int64
	}
	for name, c := range map[string]struct {
		uploaded, written time.Duration // how long ago
		bytes             int64
		checks            []check
	}{
		"uploaded":                 {time.Hour, 0, -1, []check{{22 * time.Hour, 0}, {23 * time.Hour, 100}, {day, 110}}},
		"waiting for upload":       {2 * day, time.Hour, -1, []check{{22 * time.Hour, 100}, {23 * time.Hour, 110}}},
		"retention.bytes":          {0, 0, 50, []check{{0, 100}}},
		"uploaded by a fast clock": {-12 * month, day, -1, []check{{0, 0}, {day - time.Second, 0}, {day, 110}}},
	} {
		dataObjects := []DataObject{
			{End: 40, Bytes: 200, MaxMillis: ago(month), UploadedMillis: ago(c.uploaded)},
			{Start: 40, End: 100, Bytes: 300, MaxMillis: ago(month), UploadedMillis: ago(c.uploaded)},
		}
		l := tieredLeader()
		l.Retention.Age, l.Retention.Bytes = 7*day, c.bytes
		l.Pointer = (&Catalog{End: 100, DataObjects: dataObjects}).ArchivePointer(l.Pointer.Catalog, 1)
		l.Pending[0].TimestampMillis, l.Pending[0].WrittenMillis = ago(month), ago(c.written)
		for i, want := range c.checks {
			now := uploadNow.Add(want.after)
			if may := l.IsRetentionDue(now); may != (i == 0 || want.start > 0) { // the first check needs the catalog
				t.Errorf("%s: MayExpire is %t after %v", name, may, want.after)
			}
			if got := l.RetentionStartOffset(now, dataObjects); got != want.start {
				t.Errorf("%s: the start is %d after %v, want %d", name, got, want.after, want.start)
			}
		}
	}
}

func TestSmallDataObjectsAreMergedALogarithmicNumberOfTimes(t *testing.T) {
	c, uploads := &Catalog{}, 0
	segments := []SegmentSpan{{Start: 5, End: 20}, {Start: 20, End: 1000}}
	for offset := range int64(20 + 256 + 16 + 3) {
		c.DataObjects = append(c.DataObjects, DataObject{Start: offset, End: offset + 1, Bytes: 1})
		for first, ok := c.FindMergeableObjects(segments, 16*17); ok; first, ok = c.FindMergeableObjects(segments, 16*17) {
			start, end := c.DataObjects[first].Start, c.DataObjects[first+DataObjectsPerMerge-1].End
			if c.ReplaceWithMerged(first, DataObject{Start: start, End: end, Bytes: end - start - 1}) {
				t.Fatal("a piece that lacks a byte has replaced its parts")
			}
			uploads++
			if !c.ReplaceWithMerged(first, DataObject{Start: start, End: end, Bytes: end - start}) {
				t.Fatalf("the merge at offset %d is refused", start)
			}
		}
	}
	var sizes []int64
	for _, p := range c.DataObjects {
		sizes = append(sizes, p.Bytes)
	}
	// The first 20 are not local, or too few in their segment.
	if want := append(slices.Repeat([]int64{1}, 20), 256, 16, 1, 1, 1); !slices.Equal(sizes, want) || uploads != 18 {
		t.Errorf("after %d merges the pieces have %v bytes, want 18 and %v", uploads, sizes, want)
	}
	if _, ok := c.FindMergeableObjects([]SegmentSpan{{End: 20}}, 16); ok {
		t.Error("pieces that are not small are merged")
	}
}

func TestNextCatalogKeepsEpochsMissingFromLog(t *testing.T) {
	type epochs = []files.EpochStart
	e := func(epoch int32, start int64) files.EpochStart { return files.EpochStart{Epoch: epoch, Start: start} }
	a, b, c := DataObject{End: 40}, DataObject{Start: 40, End: 100}, DataObject{Start: 100, End: 150}
	old := &Catalog{0, 100, []DataObject{a, b}, epochs{e(0, 0), e(2, 30), e(3, 60)}, []byte("p"), 90}

	// The log knows only the epochs of its own batches, and the last one is not uploaded.
	got := old.AfterUpload(45, 150, []DataObject{c}, epochs{e(3, 100), e(5, 120), e(6, 150)})
	want := &Catalog{45, 150, []DataObject{b, c}, epochs{e(2, 30), e(3, 60), e(5, 120)}, []byte("p"), 90}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
	empty := got.AfterUpload(150, 150, nil, epochs{e(6, 150)})
	if p := empty.ArchivePointer(metadata.ObjectName{}, 1); p.Bytes != 0 || p.LastEpoch != 5 || len(old.DataObjects) != 2 {
		t.Errorf("the empty catalog has the pointer %+v, and the first has %d pieces", p, len(old.DataObjects))
	}
}

func TestUploadSkipsOffsetsLostInRepairWithoutDelay(t *testing.T) {
	l := UploadPlanner{
		Tiered: true, MinInterval: time.Hour, DataObjectBytes: 1,
		Pointer: metadata.ArchivePointer{End: 10}, LocalStart: 15, End: 15, LossAccepted: true,
	}
	if plan, err := l.PlanPeriodicUpload(time.Unix(0, 0)); err != nil || !plan.Write {
		t.Errorf("%+v, %v", plan, err)
	}
}

func TestArchiveIsNotReplacedByLogWithMissingRecords(t *testing.T) {
	for name, cause := range map[string]func(*UploadPlanner){
		"a smaller log": func(l *UploadPlanner) { l.Bytes = 1 },
		"erasure":       func(l *UploadPlanner) { l.ArchiveHasRemoved, l.EraseWithin, l.SinceReset = true, 1, 1 },
		"other epochs":  func(l *UploadPlanner) { l.Diverged = true },
		"compaction":    func(l *UploadPlanner) { l.CompactedUpTo, l.End = 20, 20 },
	} {
		for _, missing := range []bool{false, true} {
			l := UploadPlanner{Pointer: metadata.ArchivePointer{End: 10, Bytes: 100}}
			l.Pointer.Catalog.Generation = 1
			l.Backup, l.Retention.Compact, l.End, l.Bytes, l.MissingRecords = true, true, 10, 100, missing
			cause(&l)
			if plan, err := l.PlanPeriodicUpload(time.Unix(0, 0)); (plan.Reset || plan.Clear) == missing {
				t.Errorf("%s, lacks %v: %+v, %v", name, missing, plan, err)
			}
		}
	}
}
