package planner

import (
	"testing"

	"github.com/karstlog/karst/protocol/private"
)

func TestABrokerHasRoomUntilItsFirstDiskIsFull(t *testing.T) {
	disk := func(device string, total, used int64) private.Directory {
		return private.Directory{Device: device, Total: total, Usable: total - used}
	}
	for name, c := range map[string]struct {
		dirs []private.Directory
		want int64 // until 85 %
	}{
		"one disk, twice":          {[]private.Directory{disk("a", 1000, 500), disk("a", 1000, 500)}, 350},
		"two like disks":           {[]private.Directory{disk("a", 1000, 500), disk("b", 1000, 500)}, 700},
		"a full and an empty disk": {[]private.Directory{disk("a", 1000, 970), disk("b", 1000, 50)}, -240},
		"a small disk fills first": {[]private.Directory{disk("a", 10_000, 5000), disk("b", 100, 0)}, 170},
		"a small disk is full":     {[]private.Directory{disk("a", 10_000, 8400), disk("b", 100, 90)}, -10},
	} {
		b := Broker{ID: 1, Role: Open}
		b.Capacity, b.Used = Space(c.dirs)
		if got := Headroom([]Broker{b, {ID: 2, Role: Open, Capacity: 1 << 30}})[1]; got != c.want {
			t.Errorf("%s: room for %d bytes, want %d", name, got, c.want)
		}
	}
}
