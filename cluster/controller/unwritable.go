package controller

import (
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
)

func (v View) writable(id metadata.BrokerID) bool {
	return !slices.Contains(v.Unwritable, id)
}

// firstWritableLeader returns the first member of the ISR that may lead and whose disk accepts
// writes.
func (v View) firstWritableLeader(p *metadata.Partition) (metadata.BrokerID, bool) {
	for _, id := range p.Replicas {
		if slices.Contains(p.ISR, id) && v.eligible(id) && v.writable(id) {
			return id, true
		}
	}
	return metadata.NoBroker, false
}

// successor is Image.Successor, but it skips a broker that cannot write if another member of the ISR can.
func (v View) successor(p *metadata.Partition) (metadata.BrokerID, bool) {
	id, ok := v.Image.Successor(p)
	if ok && !v.writable(id) {
		if other, found := v.firstWritableLeader(p); found {
			return other, true
		}
	}
	return id, ok
}

// WritableLeaders moves leaderships from brokers that cannot write to members of the ISR that can. As in Drain, the old
// leader also leaves an ISR that is large enough without it. If no member can write, the leader stays and serves reads.
func (v View) WritableLeaders() []metadata.PartitionChange {
	if len(v.Unwritable) == 0 {
		return nil
	}
	var out []metadata.PartitionChange
	v.minimum = &minISRCache{}
	for t := range v.Image.Topics() {
		for i := range t.Partitions {
			p := &t.Partitions[i]
			if v.writable(p.Leader) {
				continue
			}
			if _, ok := v.firstWritableLeader(p); !ok {
				continue
			}
			if c, changed, _ := v.drainPartition(t, int32(i), p.Leader); changed {
				out = append(out, c)
			}
		}
	}
	return out
}

// DropStuck removes brokers that cannot apply the metadata log from the ISRs in which they are
// followers, at most one broker per partition in a call. As in LeaveISR, each ISR keeps
// min.insync.replicas members, so the high watermark can advance and no replica joins the ELR.
func (v View) DropStuck(stuck []metadata.BrokerID) (out []metadata.PartitionChange) {
	if len(stuck) == 0 {
		return nil
	}
	v.minimum = &minISRCache{}
	for t := range v.Image.Topics() {
		for i := range t.Partitions {
			p := &t.Partitions[i]
			follows := func(id metadata.BrokerID) bool { return id != p.Leader && slices.Contains(stuck, id) }
			at := slices.IndexFunc(p.ISR, follows)
			if at < 0 || p.Leader == metadata.NoBroker {
				continue
			}
			if c, changed, _ := v.drainPartition(t, int32(i), p.ISR[at]); changed {
				out = append(out, c)
			}
		}
	}
	return out
}
