package placement

import (
	"testing"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestBrokerHasRoomUntilItsFirstDiskIsFull(t *testing.T) {
	disk := func(device string, total, used int64) kctlmsg.LogDir {
		return kctlmsg.LogDir{Device: device, Total: total, Usable: total - used}
	}
	for name, c := range map[string]struct {
		dirs []kctlmsg.LogDir
		want int64 // until 85 %
	}{
		"one disk, twice":          {[]kctlmsg.LogDir{disk("a", 1000, 500), disk("a", 1000, 500)}, 350},
		"two like disks":           {[]kctlmsg.LogDir{disk("a", 1000, 500), disk("b", 1000, 500)}, 700},
		"a full and an empty disk": {[]kctlmsg.LogDir{disk("a", 1000, 970), disk("b", 1000, 50)}, -240},
		"a small disk fills first": {[]kctlmsg.LogDir{disk("a", 10_000, 5000), disk("b", 100, 0)}, 170},
		"a small disk is full":     {[]kctlmsg.LogDir{disk("a", 10_000, 8400), disk("b", 100, 90)}, -10},
	} {
		b := Broker{ID: 1, Role: RoleAcceptsReplicas}
		b.Capacity, b.Used = EffectiveDiskUsage(c.dirs)
		if got := DiskHeadroom([]Broker{b, {ID: 2, Role: RoleAcceptsReplicas, Capacity: 1 << 30}})[1]; got != c.want {
			t.Errorf("%s: room for %d bytes, want %d", name, got, c.want)
		}
	}
}
