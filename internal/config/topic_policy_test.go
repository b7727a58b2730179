package config

import "testing"

func TestProtectedTopicPatternsThatMissTheirTopicsAreRejected(t *testing.T) {
	for _, list := range []string{"", "orders", `orders, billing\..*`, ".*", "^$", `(a|b)-\d{4}`, "^a$|^b$", "a[0-9]*"} {
		if err := CheckBroker(ProtectedTopics, list, true); err != nil {
			t.Errorf("%q: %v", list, err)
		}
	}
	for _, list := range []string{
		"*", "*.orders", "orders*", "orders-*", "${TOPICS}", "$TOPICS", "{{topics}}", `"orders"`, "a b", "a;b", "a,,b",
		"a{1,3}", "(a", "a)|(b",
	} {
		if CheckBroker(ProtectedTopics, list, true) == nil {
			t.Errorf("%q is accepted", list)
		}
	}
}

func TestProtectedTopicPatternsMatchWholeNames(t *testing.T) {
	l := Layers{ClusterDefault: map[string]string{ProtectedTopics: `(invalid,orders|orders-eu,billing\..*?`}}
	for topic, want := range map[string]bool{
		"orders": true, "orders-eu": true, "billing.in": true, "orders-us": false, "old-orders": false, "billing": false,
	} {
		if got := l.ProtectedTopics().Match(topic); got != want {
			t.Errorf("%s: got %t", topic, got)
		}
	}
}

func TestOneBrokerCannotWeakenTheTopicPolicy(t *testing.T) {
	files := []map[string]string{
		nil,
		{MinReplicationFactor: "3", MaxTopicPartitions: "100", ProtectedTopics: "a"},
		{MinReplicationFactor: "2", MaxTopicPartitions: "10", ProtectedTopics: "b"},
		{MinReplicationFactor: "0", MaxTopicPartitions: "0", ProtectedTopics: ""},
	}
	peers := func() (all []Peer) {
		for _, static := range files {
			all = append(all, Peer{Static: ComparedSettings(static)})
		}
		return all
	}
	for _, own := range files {
		l := Layers{Static: own, Peers: peers}
		factor, partitions := l.BrokerInt(MinReplicationFactor), l.BrokerInt(MaxTopicPartitions)
		if p := l.ProtectedTopics(); factor != 3 || partitions != 10 || !p.Match("a") || !p.Match("b") {
			t.Errorf("with %v: %d replicas, %d partitions, patterns %v", own, factor, partitions, p)
		}
		l.ClusterDefault = map[string]string{MaxTopicPartitions: "0", ProtectedTopics: "b"}
		if l.BrokerInt(MaxTopicPartitions) != 0 || l.ProtectedTopics().Match("a") {
			t.Errorf("with %v: the cluster-wide values do not override the files", own)
		}
	}
	for name, value := range files[1] {
		if CheckBroker(name, value, false) == nil {
			t.Errorf("%s can be set for a single broker", name)
		}
	}
}
