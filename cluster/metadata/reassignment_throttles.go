package metadata

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/karstlog/karst/internal/util/uuid"
)

// The balancer's state is stored as the settings of two pseudo-brokers. No client can address them,
// because a broker's name must be a number. So the state needs no command of its own, and cannot
// collide with a user's throttles.
var (
	// ReassignmentThrottlesResource holds the ReassignmentThrottle of each throttled reassignment,
	// under its ThrottleKey.
	ReassignmentThrottlesResource = Resource{Type: ResourceBroker, Name: "paces"}
	// BalancedBrokersResource has one key for the id of each broker that karst.balance=auto has
	// given its share of the replicas.
	BalancedBrokersResource = Resource{Type: ResourceBroker, Name: "balanced"}
)

// ReassignmentThrottle is the throttle of one reassignment. It is written before the reassignment begins, and has
// no effect once that has ended or has been replaced. The controller then deletes it.
type ReassignmentThrottle struct {
	BytesPerSecond int64          // what each broker may send, and fetch, for all these reassignments together
	Auto           bool           // karst.balance=auto started the reassignment
	Epoch          PartitionEpoch // the partition epoch on which the reassignment was decided
	Target         []BrokerID
}

// ThrottleKey returns the key under which a partition's throttle is stored in
// ReassignmentThrottlesResource.
func ThrottleKey(of PartitionID) string {
	return of.Topic.String() + "/" + strconv.Itoa(int(of.Partition))
}

// String is the stored form: "52428800 true 7 1 2 4".
func (p ReassignmentThrottle) String() string {
	text := fmt.Sprint(p.BytesPerSecond, p.Auto, p.Epoch)
	for _, id := range p.Target {
		text += " " + strconv.Itoa(int(id))
	}
	return text
}

// AppliesTo reports whether the throttle applies to the partition: a reassignment is moving it to
// p.Target. Reassignments keep their target at the front of Replicas.
func (p ReassignmentThrottle) AppliesTo(part *Partition) bool {
	return len(part.Adding) > 0 && slices.Equal(part.Replicas[:len(part.Replicas)-len(part.Removing)], p.Target)
}

// ThrottlesOf returns the throttles of all reassignments. Only brokers write them, so a number that
// does not parse is not expected, and reads as 0.
func ThrottlesOf(im *Image) map[PartitionID]ReassignmentThrottle {
	stored := im.Configs(ReassignmentThrottlesResource)
	if len(stored) == 0 {
		return nil
	}
	number := func(text string) int64 {
		n, _ := strconv.ParseInt(text, 10, 64)
		return n
	}
	all := make(map[PartitionID]ReassignmentThrottle, len(stored))
	for key, value := range stored {
		topic, index, _ := strings.Cut(key, "/")
		id, err := uuid.Parse(topic)
		f := strings.Fields(value)
		if err != nil || len(f) < 4 {
			continue
		}
		p := ReassignmentThrottle{BytesPerSecond: number(f[0]), Auto: f[1] == "true", Epoch: PartitionEpoch(number(f[2]))}
		for _, broker := range f[3:] {
			p.Target = append(p.Target, BrokerID(number(broker)))
		}
		all[PartitionID{Topic: id, Partition: int32(number(index))}] = p
	}
	return all
}
