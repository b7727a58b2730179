package schema_test

import (
	"testing"

	"github.com/karstlog/karst/internal/schema"
)

func TestCacheEvictsOldestAndKeepsNewest(t *testing.T) {
	var c schema.Cache[rune, int]
	c.SetLimit(10)
	for _, step := range []struct {
		key   rune
		bytes int
		want  string
	}{{'a', 4, "a"}, {'b', 4, "ab"}, {'b', 4, "ab"}, {'c', 2, "abc"}, {'d', 1, "bcd"}, {'e', 99, "e"}, {'a', 1, "a"}} {
		c.Put(step.key, int(step.key), step.bytes)
		got := ""
		for _, key := range "abcde" {
			if value, ok := c.Get(key); ok {
				got += string(rune(value))
			}
		}
		if got != step.want {
			t.Fatalf("after %c the cache has %q, want %q", step.key, got, step.want)
		}
	}
}
