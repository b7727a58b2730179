package cluster

import (
	"context"

	"github.com/karstlog/karst/cluster/metadata"
)

// Level returns the cluster's feature level, which is like Kafka's metadata.version. Features up to
// this level may be used.
func (m *Member) Level() metadata.Level { return m.Support().InForce(m.Image()) }

// Support returns the highest feature level that each member supports, as far as this broker knows.
// A Raft server counts as a member even before its broker registers.
func (m *Member) Support() metadata.Support {
	s := metadata.Support{}
	servers, _ := m.o.Quorum.Servers()
	for _, server := range servers {
		s[server.Broker] = metadata.UnknownLevel
	}
	for _, b := range m.Image().Brokers() {
		peer := metadata.Member{Broker: b.ID, Incarnation: b.Incarnation}
		s[b.ID] = m.liveness.reportedLevel(peer)
		if s[b.ID] == metadata.UnknownLevel && !m.isSingleBroker() { // only the controller receives heartbeats
			s[b.ID] = m.o.Peers.LevelOf(peer)
		}
	}
	s[m.o.BrokerID] = metadata.SupportedLevel()
	return s
}

// checkPeerLevel returns an error if a peer's release is too old for this cluster, so that it must
// not connect.
func (m *Member) checkPeerLevel(peer metadata.Member, supports metadata.Level) error {
	if supports >= m.Image().Level() {
		return nil
	}
	return m.View().Admit(peer, supports, m.Support())
}

// levelChange returns the command that updates the stored level, if that is out of date.
func (m *Member) levelChange() []metadata.Command {
	v := m.View()
	if next := v.NextLevel(m.Support()); next != v.Image.Level() {
		return []metadata.Command{metadata.SetLevel(next)}
	}
	return nil
}

// updateLevel writes to the metadata log the highest feature level that all members support.
func (t *controllerTerm) updateLevel(ctx context.Context) {
	before := t.quorum.Image().Level()
	t.proposeInTerm(ctx, t.member.levelChange())
	if after := t.quorum.Image().Level(); after != before {
		t.logger.Info("cluster level changed", "from", before, "to", after)
	}
}

// AwaitLevel waits until the cluster level of this build is in force, or some member is known to
// support only a lower one, or ctx ends. A broker calls it before it serves clients, because they
// read ApiVersions only once per connection.
func (m *Member) AwaitLevel(ctx context.Context) {
	sub := m.o.Quorum.Subscribe()
	defer sub.Close()
	for ctx.Err() == nil && m.Level() < metadata.SupportedLevel() {
		for id, level := range m.Support() {
			b, registered := m.Image().Broker(id)
			if level < metadata.SupportedLevel() && (level != metadata.UnknownLevel || registered && b.Fenced) {
				return
			}
		}
		pause, cancel := context.WithTimeout(ctx, retryPause) // the members' levels are not in the image
		_, _, _ = sub.Next(pause)
		cancel()
	}
}
