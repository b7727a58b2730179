package metadata

import (
	"slices"
	"testing"
)

func TestPseudoBrokersAreNotListedAsConfigResources(t *testing.T) {
	im, all := Empty(), Resource{Type: ResourceBroker}
	var merged Delta
	for i, c := range []Command{
		AuthStateOf(im).Revoke("User:alice", 5, true),
		SetConfigs{Resource: ReassignmentThrottles, Set: map[string]string{"k": "v"}},
		SetConfigs{Resource: BalancedBrokers, Set: map[string]string{"1": "v"}},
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
	for _, d := range []Delta{merged, Diff(Empty(), im), Diff(im, Empty())} {
		if !slices.Equal(d.Configs, []Resource{all}) || !d.ThrottlesChanged() {
			t.Errorf("delta: %+v", d)
		}
	}

	missing := AuthStateOf(im).MissingFrom(Empty())
	if len(missing) != 1 {
		t.Fatalf("a restore would apply %+v", missing)
	}
	restored, _, err := Empty().Apply(1, missing[0])
	if err != nil || AuthStateOf(restored).DeletedAt("User:alice") != 5 || AuthStateOf(im).MissingFrom(restored) != nil {
		t.Errorf("the revocation is not restored once: %v", err)
	}
}
