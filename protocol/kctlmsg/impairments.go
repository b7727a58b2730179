package kctlmsg

// Impairments is the controller's list of impaired brokers and links, as one broker last received
// it. Package cluster/impairment lists the causes.
type Impairments struct {
	Brokers []ImpairedBroker `json:"brokers,omitempty"` // by id
	Links   []ImpairedLink   `json:"links,omitempty"`
	// NamedOnly indicates that impairments are reported but not avoided, because
	// karst.impaired.avoid.enable is false.
	NamedOnly bool `json:"named_only,omitempty"`
}

// ImpairedBroker is a broker that runs, but cannot do its work. It may be fenced.
type ImpairedBroker struct {
	ID       int32  `json:"id"`
	Cause    string `json:"cause"`
	Evidence string `json:"evidence"`
	ForMs    int64  `json:"for_ms"`
	// Recovering indicates that the evidence has ceased, but the cluster does not treat the broker
	// as healthy yet.
	Recovering bool `json:"recovering,omitempty"`
}

// ImpairedLink is a bad connection between the brokers A and B, where A < B.
type ImpairedLink struct {
	A          int32  `json:"a"`
	B          int32  `json:"b"`
	Cause      string `json:"cause"`
	Recovering bool   `json:"recovering,omitempty"`
	// Blamed is the broker whose impairment explains the bad link, or BlamedOnNetwork.
	Blamed int32 `json:"blamed"`
	// Blocked counts the partitions that commit nothing, because one end leads them and cannot
	// reach the other, which is in their ISR.
	Blocked int `json:"blocked_partitions,omitempty"`
}

// BlamedOnNetwork is the value of ImpairedLink.Blamed if the fault lies in the network between the
// brokers.
const BlamedOnNetwork = -1

// Broker finds an impaired broker.
func (v Impairments) Broker(id int32) (ImpairedBroker, bool) {
	for _, b := range v.Brokers {
		if b.ID == id {
			return b, true
		}
	}
	return ImpairedBroker{}, false
}

// Involves reports whether a broker is one of the link's ends.
func (l ImpairedLink) Involves(id int32) bool { return l.A == id || l.B == id }
