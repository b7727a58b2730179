package kctlapi

import (
	"context"

	"github.com/karstlog/karst/broker"
	"github.com/karstlog/karst/group"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/private"
	"github.com/karstlog/karst/security/acl"
)

// describeGroups returns each group's lag, time lag and the last rebalances.
func (h *Handlers) describeGroups(ctx context.Context, c *protocol.Call, q private.GroupsRequest) private.Groups {
	a := private.Groups{Groups: []private.Group{}}
	now, who := h.o.Wall(), h.o.Guard.Caller(c)
	answered := map[string]bool{} // a repeated id would multiply the answer
	for _, id := range q.Groups {
		if answered[id] {
			continue
		}
		answered[id] = true
		if err := who.Require(acl.Describe, acl.Group, id); err != nil {
			a.Groups = append(a.Groups, private.Group{Group: id, Failure: broker.PrivateFailure(err)})
			continue
		}
		g := private.Group{Group: id}
		lags, err := h.o.Groups.Lag(ctx, id)
		if err == nil {
			err = h.o.Groups.View(id, func(v *group.Group) {
				g.State = v.State().String()
				for _, r := range v.History() {
					g.Rebalances = append(g.Rebalances, private.Rebalance{
						Generation: r.Generation, Cause: string(r.Cause), Member: r.Member, Reason: r.Reason, StartedMs: r.Started,
						TookMs: r.Took.Milliseconds(), Members: r.Members, Removed: r.Removed,
					})
				}
			})
		}
		g.Failure = broker.PrivateFailure(err)
		for _, l := range lags {
			p := private.GroupLag{
				Topic: l.Topic, Partition: l.Partition, Committed: l.Offset, CommittedMs: l.Committed.UnixMilli(), End: -1, Lag: -1, TimeLagMs: -1,
			}
			if l.Known {
				p.End, p.Lag = l.End, l.Pending()
			}
			if age, ok := l.Behind(l.Place, now); ok {
				p.TimeLagMs = age.Milliseconds()
			}
			g.Partitions = append(g.Partitions, p)
		}
		hideTopicsOf(&g, who)
		a.Groups = append(a.Groups, g)
	}
	return a
}
