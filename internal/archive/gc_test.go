package archive

import (
	"slices"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
)

func TestBackupDatedByWrongClockExpiresWithItsNeighbours(t *testing.T) {
	claim := metadata.StoreOwnership{State: metadata.OwnershipHeld, Generation: 1}
	im, _, err := metadata.EmptyImage().Apply(9, metadata.SetStoreOwnership{Next: claim})
	if err != nil {
		t.Fatal(err)
	}
	const minute = 60_000
	var heads []BackupHeader
	var names []metadata.ObjectName
	for i, made := range []int64{1000, 5, 9000, 1030, 1100} {
		names = append(names, metadata.ObjectName{Generation: 1, Index: uint64(i)})
		heads = append(heads, BackupHeader{Name: names[i], TimeMillis: made * minute, ExpiresMillis: (made + 200) * minute})
	}
	for now, expired := range map[int64]int{0: 0, 1199: 0, 1200: 2, 1230: 4} {
		if plan, err := PlanGC(im, heads, now*minute, nil); err != nil || !slices.Equal(plan.Expired, names[:expired]) {
			t.Errorf("at %d, the plan is %+v, %v", now, plan, err)
		}
	}
}
