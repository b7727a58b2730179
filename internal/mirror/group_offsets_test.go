package mirror

import (
	"testing"

	"github.com/karstlog/karst/internal/group"
)

func TestDecideOffsetChoosesWhichOffsetsToCommit(t *testing.T) {
	at := func(offset int64) group.Position {
		return group.Position{Offset: offset, LeaderEpoch: 3, Metadata: "m"}
	}
	blind := func(offset int64) group.Position {
		return group.Position{Offset: offset, LeaderEpoch: -1, Metadata: "m"}
	}
	still := func(p group.Position) SourceGroupOffset { return SourceGroupOffset{Position: p} }
	moved := func(p group.Position) SourceGroupOffset { return still(at(11)).WithPosition(p) }
	own := func(p group.Position) LocalGroupOffset { return LocalGroupOffset{Position: p, Exists: true} }
	copied := func(p group.Position) LocalGroupOffset {
		return LocalGroupOffset{Position: p, Exists: true, Copied: true}
	}
	aging := func(l LocalGroupOffset) LocalGroupOffset { l.NeedsRenewal = true; return l }
	var none group.Position
	for _, tt := range []struct {
		name   string
		source SourceGroupOffset
		local  LocalGroupOffset
		want   group.Position
	}{
		{"the first copy", still(at(50)), LocalGroupOffset{}, at(50)},
		{"at the high watermark", still(at(100)), LocalGroupOffset{}, at(100)},
		{"before its records", still(at(150)), LocalGroupOffset{}, blind(100)},
		{"no more records yet", still(at(150)), copied(blind(100)), none},
		{"the records have arrived", still(at(90)), copied(blind(80)), at(90)},
		{"at the log start", still(at(10)), LocalGroupOffset{}, blind(10)},
		{"an epoch above the leader's", still(group.Position{Offset: 50, LeaderEpoch: 8, Metadata: "m"}), LocalGroupOffset{}, blind(50)},
		{"equal", still(at(50)), copied(at(50)), none},
		{"only the metadata differs", still(at(50)), copied(group.Position{Offset: 50, LeaderEpoch: 3, Metadata: "old"}), at(50)},
		{"a reset that no controller saw", still(at(20)), copied(at(50)), at(20)},
		{"a copy that would expire", still(at(50)), aging(copied(at(50))), at(50)},
		{"a local reader is ahead", still(at(50)), own(at(70)), none},
		{"an old commit of a local reader", still(at(50)), aging(own(at(70))), none},
		{"a local reader is ahead of the capped source", still(at(150)), own(at(100)), none},
		{"a local reader is behind", still(at(50)), own(at(30)), at(50)},
		{"the source moves after a local reader", moved(at(50)), own(at(70)), at(50)},
		{"a change outlives a failed write", moved(at(50)).WithPosition(at(50)), own(at(70)), at(50)},
		{"a second read is no change", still(at(50)).WithPosition(at(50)), own(at(70)), none},
	} {
		got, write := ChooseOffsetToCommit(tt.source, tt.local, OffsetRange{Start: 10, HighWatermark: 100, LeaderEpoch: 7})
		if write != (tt.want != none) || write && got != tt.want {
			t.Errorf("%s: %v, write %v; want %v", tt.name, got, write, tt.want)
		}
	}
}
