package node

import "testing"

func TestConnectionsLeaveDescriptorsToTheLogs(t *testing.T) {
	for _, c := range []struct {
		configured  int
		descriptors uint64
		want        int
	}{
		{1<<31 - 1, 256, 96},
		{1<<31 - 1, 1024, 384},
		{50, 1024, 50},
		{1<<31 - 1, 1 << 20, 1<<19 - 1<<17},
		{1<<31 - 1, 100_000, 37_500},
		{60_000, 100_000, 60_000},
		{200_000, 100_000, 77_500},
		{1<<31 - 1, 1 << 63, 1 << 30},
		{1<<31 - 1, 40, 1},
	} {
		logs := logFileLimit(int32(c.configured), c.descriptors)
		if got := connectionLimit(c.configured, c.descriptors, logs); got != c.want {
			t.Errorf("of %d descriptors, %d configured: %d connections, want %d", c.descriptors, c.configured, got, c.want)
		}
	}
}
