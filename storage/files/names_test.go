package files

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/karstlog/karst/internal/util/uuid"
)

func TestNamesOfPartitionDirectories(t *testing.T) {
	long := strings.Repeat("x", 249)
	for name, want := range map[string]string{
		"orders-0": "orders-0", "a.b_c-d-12": "a.b_c-d-12", long + "-3": long + "-3", "x-delete-0": "x-delete-0", "a-1.-2": "a-1.-2",
		"orders-01": "?", "orders": "?", "-0": "?", "orders-": "?", "or ders-0": "?", "..-0": "?", ".-1": "?", long + "y-3": "?",
		"orders-4294967296": "?", "orders--1": "orders--1", "__cluster_metadata-0": "?", "lost+found": "?", "raft": "?",
		"orders-0.0123456789abcdef0123456789abcdef-delete": "-delete", "orders-0.0123456789abcdef0123456789abcdef-stray": "-stray",
		"orders-0.0123456789abcdef0123456789abcdef-future": "-future", "orders-0.0123456789abcdef-delete": "?", "orders-delete": "?",
	} {
		tp, kind := ParseDirName(name)
		if got := kind; got != want && !(got == "" && tp.String() == want) {
			t.Errorf("%.40s is read as %v %q, want %q", name, tp, got, want)
		}
	}
	suffixed := SuffixedDirName(TopicPartition{long, 2147483647}, uuid.UUID{0xab}, DirSuffixDelete)
	if _, kind := ParseDirName(suffixed); len(suffixed) != 255 || kind != DirSuffixDelete {
		t.Errorf("%d bytes: %s", len(suffixed), suffixed)
	}
	if d := cmp.Diff("orders-0.ab000000000000000000000000000000-stray",
		SuffixedDirName(TopicPartition{"orders", 0}, uuid.UUID{0xab}, DirSuffixStray)); d != "" {
		t.Error(d)
	}
}
