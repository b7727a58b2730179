package consumer

import (
	"errors"
	"fmt"

	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/membership"
	"github.com/karstlog/karst/internal/util/uuid"
)

// Upgrade implements group.ClassicCompatible. Members keep their ids and their partitions, and
// their generation becomes their epoch.
func (g *Group) Upgrade(s *group.MembershipStep, old *group.Metadata, protocols map[string][]group.Protocol) error {
	members, err := g.convertClassicMembers(old, protocols)
	if err != nil {
		return group.NotFoundError(fmt.Sprintf("Cannot upgrade classic group %s to a consumer group: %v.", g.id, err))
	}
	for _, m := range members {
		g.tallySettings(m.Data.memberSettings, 1)
		g.topics.subscribe(m)
	}
	g.ImportClassicMembers(s, max(old.Generation, 1), members)
	if !g.targetIsComplete() {
		g.BumpGroupEpoch(s)
	}
	return nil
}

func (g *Group) convertClassicMembers(old *group.Metadata, protocols map[string][]group.Protocol,
) (members []*member, _ error) {
	switch {
	case !g.config().Upgrade:
		return nil, errors.New("online upgrade is disabled by group.consumer.migration.policy")
	case old.ProtocolType != protocolType:
		return nil, fmt.Errorf("its protocol type is %q, not %q", old.ProtocolType, protocolType)
	}
	im, taken := g.cluster.Image(), map[membership.PartitionKey[uuid.UUID]]bool{}
	for _, r := range old.Members {
		classic := &classicMember{session: r.SessionTimeout, protocols: protocols[r.ID]}
		sub, err := decodeSubscription(classic.metadata(old.Protocol), im)
		if err != nil {
			return nil, err
		}
		assigned, err := decodeAssignment(r.Assignment, im)
		if err != nil {
			return nil, err
		}
		m := &member{
			ID: r.ID, InstanceID: r.InstanceID, RackID: sub.rack,
			ClientID: r.ClientID, ClientHost: r.ClientHost, RebalanceTimeout: r.RebalanceTimeout,
			Epoch: old.Generation, PreviousEpoch: old.Generation, Data: memberDetails{memberSettings: memberSettings{names: sub.topics, classic: classic}},
		}
		// If the leader assigned a partition twice, the first member keeps it and the other must revoke it (KAFKA-21684).
		m.Assigned = assigned.Filter(func(topic uuid.UUID, p int32) bool {
			u := membership.PartitionKey[uuid.UUID]{Key: topic, Partition: p}
			free := !taken[u]
			taken[u] = true
			return free
		})
		// A cooperative member may still read what it owned when it last joined.
		assigned = assigned.Union(sub.owned)
		m.Target, m.Revoking = m.Assigned, assigned.Minus(m.Assigned)
		if len(m.Revoking) > 0 {
			m.State = membership.MemberUnrevokedPartitions
		}
		members = append(members, m)
	}
	return members, nil
}

// targetIsComplete reports whether the members' target assignments cover exactly the subscribed
// partitions, and give each partition to one of its subscribers. That is not so if the classic
// group was rebalancing.
func (g *Group) targetIsComplete() bool {
	im, missing := g.cluster.Image(), 0
	for _, t := range g.topics.known {
		missing += len(t.Racks)
	}
	for _, m := range g.Members() {
		for id, p := range m.Target.All() {
			if t, ok := im.TopicByID(id); !ok || !m.Data.subscription.Has(t.Name) || p < 0 || int(p) >= len(t.Partitions) {
				return false
			}
			missing--
		}
	}
	return missing == 0
}

// maxDowngradeBytes keeps a downgrade within a batch of the default size. A larger group stays a consumer group.
const maxDowngradeBytes = 900 << 10

// maybeDowngrade converts the group to a classic group once it has only classic members. It waits
// until they have the same epoch, because a classic group has one generation and would reject the
// commits of the other members.
func (g *Group) maybeDowngrade(s *group.MembershipStep) {
	if g.classicMembers == 0 || g.classicMembers < g.Len() || !g.config().Downgrade {
		return
	}
	members, size := g.Members(), 0
	protocol, ok := g.commonProtocol(members[0].Data.classic.protocols)
	next := &group.Metadata{ProtocolType: protocolType, Protocol: protocol, Generation: members[0].Epoch, StateTime: s.Now.Wall}
	for _, m := range members {
		c := m.Data.classic
		if m.Epoch != next.Generation || m.State == membership.MemberUnrevokedPartitions || c.joining {
			return
		}
		next.Members = append(next.Members, group.MemberRecord{
			ID: m.ID, InstanceID: m.InstanceID, ClientID: m.ClientID, ClientHost: m.ClientHost, RebalanceTimeout: m.RebalanceTimeout,
			SessionTimeout: c.session, Subscription: c.metadata(protocol), Assignment: encodeAssignment(m, g.cluster.Image()),
		})
		const tombstones, frame = 3, 20
		size += tombstones * (frame + len(g.id) + len(m.ID))
	}
	if ok && size+len(group.AppendValue(nil, &group.MetadataRecord{Metadata: next})) <= maxDowngradeBytes {
		s.DowngradeToClassic(next)
	}
}
