package node

import "testing"

func TestInitialTopicsExistWhenTheBrokerIsReady(t *testing.T) {
	n := startNode(t, nil, "num.partitions=2", "karst.create.topics=wide:1:3,orders:6:1,prices:1:1:compact,delete,clicks")
	adm := n.admin(t)
	topics, err := adm.ListTopics(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]int{"orders": 6, "prices": 1, "clicks": 2, "delete": 0, "wide": 0} {
		if got := len(topics[name].Partitions); got != want {
			t.Errorf("%s has %d partitions, want %d", name, got, want)
		}
	}
	if got := n.set.ConfigLayers(n.quorum.Image(), "prices").Topic["cleanup.policy"]; got != "compact,delete" {
		t.Errorf("cleanup.policy of prices is %q", got)
	}
}
