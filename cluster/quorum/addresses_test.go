package quorum

import (
	"fmt"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
)

func TestAddressesAreKnownBeforeThereIsALeader(t *testing.T) {
	tr := begin(t, quorumConfig{nodes: 3, disk: true})
	register := func(id metadata.BrokerID, start int, addr string) metadata.Command {
		return metadata.RegisterBroker{Broker: metadata.Broker{
			ID: id, Incarnation: dirOf(start), ClusterAddr: addr,
			Endpoints: []metadata.Endpoint{{Name: "PLAINTEXT", Host: "h", Port: int32(id)}},
		}}
	}
	err := tr.leader().Propose(t.Context(), register(2, 1, "old:1"), register(3, 1, "c:1"), register(4, 1, "d:1"),
		metadata.FenceBroker{ID: 2, Incarnation: dirOf(1)}, register(2, 2, "new:1"),
		metadata.FenceBroker{ID: 4, Incarnation: dirOf(1)}, metadata.UnregisterBroker{ID: 4, Incarnation: dirOf(1)})
	if err != nil {
		t.Fatal(err)
	}
	tr.awaitSameImage()
	for _, m := range tr.all() {
		tr.kill(m)
	}
	first := tr.start(1, Options{}, nil)
	if got := fmt.Sprint(first.BrokerAddresses()); got != "map[2:[new:1 old:1] 3:[c:1]]" {
		t.Errorf("without a leader: %s", got)
	}
	tr.start(2, Options{}, nil)
	if err := first.Barrier(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got := fmt.Sprint(first.BrokerAddresses()); got != "map[2:[new:1] 3:[c:1]]" {
		t.Errorf("with a leader: %s", got)
	}
}
