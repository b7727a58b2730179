package metadata

import (
	"slices"
	"testing"
)

func TestPseudoBrokersAreNotListedAsConfigResources(t *testing.T) {
	im, all := EmptyImage(), Resource{Type: ResourceBroker}
	var merged Delta
	for i, c := range []Command{
		AuthStateOf(im).Revoke("User:alice", 5, true),
		SetConfigs{Resource: ReassignmentThrottlesResource, Set: map[string]string{"k": "v"}},
		SetConfigs{Resource: BalancedBrokersResource, Set: map[string]string{"1": "v"}},
		SetConfigs{Resource: all, Set: map[string]string{"k": "v"}},
	} {
		next, d, err := im.Apply(uint64(i+1), c)
		if err != nil || d.IsEmpty() {
			t.Fatalf("%+v: %v, delta %+v", c, err, d)
		}
		im, merged = throughSnapshot(t, next), merged.Merge(d)
	}
	if got := slices.Collect(im.ConfigResources()); !slices.Equal(got, []Resource{all}) {
		t.Errorf("resources: %v", got)
	}
	for _, d := range []Delta{merged, Diff(EmptyImage(), im), Diff(im, EmptyImage())} {
		if !slices.Equal(d.Configs, []Resource{all}) || !d.ThrottlesChanged() {
			t.Errorf("delta: %+v", d)
		}
	}

	missing := AuthStateOf(im).CopyRevocationsTo(EmptyImage())
	if len(missing) != 1 {
		t.Fatalf("a restore would apply %+v", missing)
	}
	restored, _, err := EmptyImage().Apply(1, missing[0])
	if err != nil || AuthStateOf(restored).UserDeletedAt("User:alice") != 5 || AuthStateOf(im).CopyRevocationsTo(restored) != nil {
		t.Errorf("the revocation is not restored once: %v", err)
	}
}
