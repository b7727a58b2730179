package spelling

import "testing"

func TestDistance(t *testing.T) {
	for _, c := range []struct {
		a, b        string
		limit, want int
	}{
		{"topic", "topic", 9, 0},
		{"topic", "tpoic", 9, 1},
		{"topic", "topics", 9, 1},
		{"", "abc", 9, 3},
		{"kitten", "sitting", 9, 3},
		{"kitten", "sitting", 2, 2},
		{"a", "abcdefgh", 3, 3},
	} {
		if there, back := EditDistance(c.a, c.b, c.limit), EditDistance(c.b, c.a, c.limit); there != c.want || back != c.want {
			t.Errorf("%+v: %d and %d", c, there, back)
		}
	}
}
