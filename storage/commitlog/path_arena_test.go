package commitlog

import (
	"strconv"
	"strings"
	"testing"
)

func TestPathStorePreservesStoredPaths(t *testing.T) {
	var store pathStore
	path := func(i int) string { return strings.Repeat("/"+strconv.Itoa(i), i) } // up to twice a block
	var kept []string
	for i := range pathBlock / 2 {
		kept = append(kept, store.store(path(i)))
	}
	for i, got := range kept {
		if got != path(i) {
			t.Fatalf("path %d became %q", i, got)
		}
	}
}
