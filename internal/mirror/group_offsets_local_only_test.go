package mirror

import (
	"slices"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/group"
)

func TestOffsetHistoryDecidesOverwriteAndRemoval(t *testing.T) {
	const never, always, ifCopiedFromHere = "never", "always", "if it was copied from here"
	for _, tt := range []struct {
		name       string
		history    OffsetHistory
		sourceWins bool // over a higher local offset
		goes       string
	}{
		{"a copy", OffsetHistory{ByMirror: true}, true, always},
		{"a client's commit", OffsetHistory{CopiedBefore: true}, false, never},
		{"before the adoption", OffsetHistory{WrittenMillis: 4, AdoptedMillis: 5}, true, ifCopiedFromHere},
		{"after the adoption", OffsetHistory{WrittenMillis: 6, AdoptedMillis: 5}, false, never},
		{"an earlier mirror's", OffsetHistory{WrittenMillis: 4, AdoptedMillis: 5, ByMirror: true}, true, ifCopiedFromHere},
		{"a copy on a slow clock", OffsetHistory{AdoptedMillis: 5, ByMirror: true, CopiedBefore: true}, true, always},
		{"past lost records", OffsetHistory{PastLostRecords: true}, true, ifCopiedFromHere},
		{"a copied share group", OffsetHistory{Unread: true, CopiedBefore: true}, true, always},
		{"a share group of unknown origin", OffsetHistory{Unread: true}, false, never},
	} {
		local := tt.history.Classify(group.Position{Offset: 150})
		source := SourceGroupOffset{Offset: 120}
		p, write := ChooseOffsetToCommit(source, local, OffsetRange{HighWatermark: 300})
		if write != tt.sourceWins || p.Offset != 120 || WouldLosePosition(source, local) != tt.sourceWins {
			t.Errorf("%s: got %v, write %v", tt.name, p, write)
		}
		goes := never
		if (LocalOnlyOffset{Confirmed: true}).ShouldRemove(local, false) {
			goes = always
		} else if (LocalOnlyOffset{Confirmed: true, CopiedFromHere: true}).ShouldRemove(local, false) {
			goes = ifCopiedFromHere
		}
		if goes != tt.goes {
			t.Errorf("%s: it goes %s, want %s", tt.name, goes, tt.goes)
		}
		if (LocalOnlyOffset{CopiedFromHere: true}).ShouldRemove(local, false) ||
			(LocalOnlyOffset{Confirmed: true, CopiedFromHere: true}).ShouldRemove(local, true) {
			t.Errorf("%s: it goes without the source's word, or although the group has moved here", tt.name)
		}
	}
}

func TestOnlyTruncationByCurrentMirrorRewindsOffset(t *testing.T) {
	p := metadata.Partition{LeaderEpoch: 207, Rewind: metadata.IngestRewind{Epoch: 200, To: 100}}
	if cut, ok := TruncationOffset(&p); !ok || cut != 100 {
		t.Errorf("got the cut %d, %v", cut, ok)
	}
	p.LeaderEpoch += metadata.EpochGapAfterIngest
	if _, ok := TruncationOffset(&p); ok {
		t.Error("the cut of a copy that has ended still counts")
	}
	p.LeaderEpoch = 207 + metadata.MinRecoveryEpochJump
	if _, ok := TruncationOffset(&p); !ok {
		t.Error("a recovery is taken for the end of the copy")
	}
	if got := []int64{
		OffsetAfterTruncation(90, 100, 0), OffsetAfterTruncation(150, 100, 0), OffsetAfterTruncation(150, 0, 30),
	}; !slices.Equal(got,
		[]int64{90, 100, 30}) {
		t.Errorf("the groups go on at %v", got)
	}
}

func TestLiteralNamesExpandsFinitePatterns(t *testing.T) {
	for list, want := range map[string][]string{
		"":                     nil,
		".*, shop-.*, a[^b]":   nil,
		`billing, shop\.web`:   {"billing", "shop.web"},
		"shop.web":             {"shop.web"},
		"^(eu|us)-orders$":     {"eu-orders", "us-orders"},
		"app1|app2|other.*|ab": {"ab", "app1", "app2"},
	} {
		if got := LiteralNames(list); !slices.Equal(got, want) {
			t.Errorf("%q spells %q, want %q", list, got, want)
		}
	}
}
