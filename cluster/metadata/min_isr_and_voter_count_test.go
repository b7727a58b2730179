package metadata

import "testing"

func TestMinISR(t *testing.T) {
	for name, c := range map[string]struct{ configured, replicas, adding, removing, want int }{
		"one replica":                {0, 1, 0, 0, 1},
		"two replicas":               {0, 2, 0, 0, 1},
		"three replicas":             {0, 3, 0, 0, 2},
		"five replicas":              {0, 5, 0, 0, 2},
		"one of two moves":           {0, 3, 1, 1, 1},
		"both of two move":           {0, 4, 2, 2, 1},
		"one of three moves":         {0, 4, 1, 1, 2},
		"all of three move":          {0, 6, 3, 3, 2},
		"two grow to three":          {0, 3, 1, 0, 1},
		"three shrink to two":        {0, 3, 0, 1, 1},
		"set to 1":                   {1, 3, 0, 0, 1},
		"set to 2 with two replicas": {2, 2, 0, 0, 2},
		"set above the replicas":     {5, 3, 0, 0, 3},
	} {
		if got := MinISR(c.configured, c.replicas, c.adding, c.removing); got != c.want {
			t.Errorf("%s: %d, want %d", name, got, c.want)
		}
	}
}
