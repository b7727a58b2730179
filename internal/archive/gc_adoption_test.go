package archive

import (
	"slices"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
)

func TestGCKeepsFirstBackupOfTakeoverWhileAbandonedObjectsMayExist(t *testing.T) {
	claim := metadata.StoreOwnership{State: metadata.OwnershipHeld, Generation: 2}
	im, _, err := metadata.EmptyImage().Apply(9, metadata.SetStoreOwnership{Next: claim})
	if err != nil {
		t.Fatal(err)
	}
	head := func(generation uint32, index uint64, interim bool) BackupHeader {
		name := metadata.ObjectName{Generation: generation, Index: index}
		return BackupHeader{Name: name, ExpiresMillis: 100, Interim: interim, Partial: interim}
	}
	heads := []BackupHeader{head(1, 5, false), head(2, 1, true), head(2, 2, true), head(2, 3, false)}
	for from, expired := range [][]metadata.ObjectName{{heads[2].Name}, {heads[1].Name, heads[2].Name}} {
		if plan, err := PlanGC(im, heads[from:], 50, nil); err != nil || !slices.Equal(plan.Expired, expired) {
			t.Errorf("from point %d on, the plan is %+v, %v", from, plan, err)
		}
	}
}

func TestDeletedTopicBackupNeitherReplacesNorIsReplaced(t *testing.T) {
	claim := metadata.StoreOwnership{State: metadata.OwnershipHeld, Generation: 1}
	im, _, err := metadata.EmptyImage().Apply(9, metadata.SetStoreOwnership{Next: claim})
	if err != nil {
		t.Fatal(err)
	}
	var heads []BackupHeader
	for i, deletion := range []bool{true, false, true} {
		name := metadata.ObjectName{Generation: 1, Index: uint64(i)}
		heads = append(heads,
			BackupHeader{Name: name, ExpiresMillis: 100, Partial: true, Interim: !deletion, Deletion: deletion})
	}
	plan, err := PlanGC(im, heads, 50, nil)
	if err != nil || len(plan.Expired) > 0 || plan.Horizons[0] != heads[1].Name || !NeedsInterimBackup(1, heads, 50, 100) {
		t.Errorf("the plan is %+v, %v", plan, err)
	}
}
