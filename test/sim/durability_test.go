package sim

import (
	"testing"
	"time"
)

// Brokers restart with other defaults for karst.durability, and topics change theirs. A broker that
// has lost unsynced records must not be elected in place of one that has them.
func TestMixedDefaultsOfDurability(t *testing.T) {
	biased(t, max(100, *seeds), func(o Options) Options {
		o = o.Only(PowerCut, PowerCut, Kill, KillLeader, KillAll)
		o.Topics = []TopicOptions{{Partitions: 3, Replicas: 2, MinInsync: 2}}
		o.MixedDurability, o.SafeClients, o.Chaos = true, true, 8*time.Second
		return o
	})
}
