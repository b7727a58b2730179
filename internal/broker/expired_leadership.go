package broker

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/protocol"
)

// A broker that is partitioned from the others keeps a metadata image in which it is still the
// leader. A client whose request it rejects refreshes its metadata, and most clients do that on the
// broker that they are connected to. They would be sent back to that broker for as long as the
// network partition lasts.
//
// So the broker reports no leader or coordinator where its own leadership has expired, and closes
// the connection of a client that keeps asking. That client then tries another broker. An isolated
// broker without any confirmed leadership closes such connections whichever leader they ask for,
// because all of its leader information may be stale.

// disconnectAfter is how long a connection may get responses that withhold a leader before it is
// closed. A tool that asks once is not affected.
const disconnectAfter = time.Second

// leaderlessConnections remembers when each connection first got a response that withheld a leader.
type leaderlessConnections struct{ since sync.Map } // by protocol.ConnInfo.ID

// replyOrDisconnect sends a response. If it withholds a leader, the connection may be closed
// instead.
func (d *leaderlessConnections) replyOrDisconnect(c *protocol.Call, resp kmsg.Response, withholds bool) {
	if withholds && d.isDueToClose(c) {
		c.CloseWithError(errLeaderUnknown)
		return
	}
	c.Reply(resp)
}

func (d *leaderlessConnections) isDueToClose(c *protocol.Call) bool {
	id := c.Conn().ID
	first, known := d.since.LoadOrStore(id, c.ReceivedAt())
	if !known {
		context.AfterFunc(c.Ctx(), func() { d.since.Delete(id) })
	}
	return c.ReceivedAt().Sub(first.(time.Time)) >= disconnectAfter
}

// hideExpiredLeaderships removes this broker as leader from a Metadata response, for partitions
// where it can no longer be sure that it leads. It reports whether there were any.
func hideExpiredLeaderships(set *replica.Set, self metadata.BrokerID, topics []kmsg.MetadataResponseTopic) (found bool) {
	for i := range topics {
		for j := range topics[i].Partitions {
			if p := &topics[i].Partitions[j]; p.Leader == int32(self) && set.LeadershipExpired(topics[i].TopicID, p.Partition) {
				p.Leader, p.ErrorCode, found = int32(metadata.NoBroker), codeLeaderNotAvailable, true
			}
		}
	}
	return found
}

// hasPartitions reports whether a Metadata response lists any partition. That distinguishes a
// client that looks for leaders from a tool that only describes the cluster.
func hasPartitions(topics []kmsg.MetadataResponseTopic) bool {
	return slices.ContainsFunc(topics, func(t kmsg.MetadataResponseTopic) bool { return len(t.Partitions) > 0 })
}
