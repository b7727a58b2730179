package config

import "testing"

func TestProtectedTopicPatternsThatMissTheirTopicsAreRejected(t *testing.T) {
	for _, list := range []string{"", "orders", `orders, billing\..*`, ".*", "^$", `(a|b)-\d{4}`, "^a$|^b$", "a[0-9]*"} {
		if err := CheckDynamicBrokerSetting(ProtectedTopicsKey, list, true); err != nil {
			t.Errorf("%q: %v", list, err)
		}
	}
	for _, list := range []string{
		"*", "*.orders", "orders*", "orders-*", "${TOPICS}", "$TOPICS", "{{topics}}", `"orders"`, "a b", "a;b", "a,,b",
		"a{1,3}", "(a", "a)|(b",
	} {
		if CheckDynamicBrokerSetting(ProtectedTopicsKey, list, true) == nil {
			t.Errorf("%q is accepted", list)
		}
	}
}

func TestProtectedTopicPatternsMatchWholeNames(t *testing.T) {
	l := Layers{ClusterDefault: map[string]string{ProtectedTopicsKey: `(invalid,orders|orders-eu,billing\..*?`}}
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
		{MinReplicationFactorKey: "3", MaxTopicPartitionsKey: "100", ProtectedTopicsKey: "a"},
		{MinReplicationFactorKey: "2", MaxTopicPartitionsKey: "10", ProtectedTopicsKey: "b"},
		{MinReplicationFactorKey: "0", MaxTopicPartitionsKey: "0", ProtectedTopicsKey: ""},
	}
	peers := func() (all []PeerSettings) {
		for _, static := range files {
			all = append(all, PeerSettings{Static: UniformDefaultSettings(static)})
		}
		return all
	}
	for _, own := range files {
		l := Layers{Static: own, Peers: peers}
		factor, partitions := l.BrokerInt(MinReplicationFactorKey), l.BrokerInt(MaxTopicPartitionsKey)
		if p := l.ProtectedTopics(); factor != 3 || partitions != 10 || !p.Match("a") || !p.Match("b") {
			t.Errorf("with %v: %d replicas, %d partitions, patterns %v", own, factor, partitions, p)
		}
		l.ClusterDefault = map[string]string{MaxTopicPartitionsKey: "0", ProtectedTopicsKey: "b"}
		if l.BrokerInt(MaxTopicPartitionsKey) != 0 || l.ProtectedTopics().Match("a") {
			t.Errorf("with %v: the cluster-wide values do not override the files", own)
		}
	}
	for name, value := range files[1] {
		if CheckDynamicBrokerSetting(name, value, false) == nil {
			t.Errorf("%s can be set for a single broker", name)
		}
	}
}
