package admin

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestPartitionLists(t *testing.T) {
	got, err := ParsePartitions("5,0,2-4,3")
	if d := cmp.Diff([]int32{0, 2, 3, 4, 5}, got); err != nil || d != "" {
		t.Error(err, d)
	}
	for _, in := range []string{"x", "3-1", "-1", "1-", "0-9999999999"} {
		if got, err := ParsePartitions(in); err == nil {
			t.Errorf("%s: %v", in, got)
		}
	}
}
