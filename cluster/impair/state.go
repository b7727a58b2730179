package impair

import (
	"time"

	"github.com/karstlog/karst/cluster/metadata"
)

// Cause says what is wrong with a broker or a link. The values appear in JSON and in metrics.
type Cause string

// The causes of an impairment. A link can only be Unreachable or Lossy.
const (
	Unreachable Cause = "unreachable"  // probes go unanswered: a closed port, a cut, a wrong MTU
	Behind      Cause = "behind"       // the broker has stopped applying the metadata log
	Stuck       Cause = "metadata-log" // it cannot write its copy of the metadata log
	Unwritable  Cause = "unwritable"   // a log directory is full or stalled
	Lossy       Cause = "packet-loss"
	SlowDisk    Cause = "slow-disk"
	SlowNetwork Cause = "slow-network" // it answers far later than the other brokers of its rack
	Starved     Cause = "starved"      // its process gets too little CPU time
)

// Broker is an impaired broker. It may be fenced too: then it runs, but the controller cannot hear it.
type Broker struct {
	ID    metadata.BrokerID
	Cause Cause
	// Evidence is a clause with what was measured, such as "its syncs take 500ms, against 2ms on the
	// other brokers".
	Evidence string
	Since    time.Time
	// Recovering is set once the evidence has ceased, until the broker is taken back.
	Recovering bool
}

// Link is a bad connection between the brokers A and B, where A < B.
type Link struct {
	A, B       metadata.BrokerID
	Cause      Cause
	Recovering bool
}

// State is the controller's verdict. It never changes once it is made. The zero value says that
// all is well.
type State struct {
	Brokers []Broker // sorted by id
	Links   []Link   // sorted; includes the links of impaired brokers
	// NamedOnly is set while karst.impaired.avoid.enable is false. The cluster then works round
	// full and stalled disks alone.
	NamedOnly bool
}
