//go:build !race

package broker

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// The allocation counts cover the whole process, with a real socket and a real file, and so include
// the client's. The race detector empties sync.Pools, which would raise the counts.
func TestProduceAndFetchAllocateLittle(t *testing.T) {
	r := newTestBroker(t, brokerOptions{disk: true})
	r.topic("t", 2, nil)
	c := r.dial()
	c.put("t", 1, 700)
	for req, most := range map[kmsg.Request]float64{
		produceReq(9, -1, part{"t", 0, plainBatch(t, 700)}): 4,
		fetchReq(11, 500, 1, from{topic: "t", index: 1}):    14,
	} {
		frame := request(req)
		if n := testing.AllocsPerRun(300, func() { c.write(frame); c.discard() }); n > most {
			t.Errorf("%s takes %v allocations, want at most %v", kmsg.NameForKey(req.Key()), n, most)
		}
	}
}
