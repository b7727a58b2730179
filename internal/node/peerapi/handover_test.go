package peerapi

import (
	"slices"
	"testing"

	"github.com/karstlog/karst/cluster/wire"
)

func TestHandoverResponseListsTheSuccessorsThatAreBehind(t *testing.T) {
	for name, c := range map[string]struct {
		response *wire.PbHandoverAnswer
		behind   []int
		fails    bool
	}{
		"all have caught up": {response: &wire.PbHandoverAnswer{}},
		"one is behind":      {response: &wire.PbHandoverAnswer{Error: "behind", Behind: []uint32{1}}, behind: []int{1}},
		"0.8.0 has no list":  {response: &wire.PbHandoverAnswer{Error: "behind"}, fails: true},
		"invalid index":      {response: &wire.PbHandoverAnswer{Behind: []uint32{2}}, fails: true},
	} {
		if behind, err := behindIn(c.response, 2); !slices.Equal(behind, c.behind) || (err != nil) != c.fails {
			t.Errorf("%s: %v, %v", name, behind, err)
		}
	}
}
