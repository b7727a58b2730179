package cluster

import (
	"context"

	"github.com/karstlog/karst/cluster/metadata"
)

// Level is the cluster level in force: features up to it may be used.
func (c *Cluster) Level() metadata.Level { return c.Support().InForce(c.Image()) }

// Support is the level that each member supports, as far as this broker knows. A server of the quorum is a member even
// before its broker registers.
func (c *Cluster) Support() metadata.Support {
	s := metadata.Support{}
	servers, _ := c.o.Quorum.Servers()
	for _, server := range servers {
		s[server.Broker] = metadata.UnknownLevel
	}
	for _, b := range c.Image().Brokers() {
		m := metadata.Member{Broker: b.ID, Incarnation: b.Incarnation}
		s[b.ID] = c.liveness.level(m)
		if s[b.ID] == metadata.UnknownLevel && !c.alone() { // only the controller receives heartbeats
			s[b.ID] = c.o.Peers.LevelOf(m)
		}
	}
	s[c.o.BrokerID] = metadata.SupportedLevel()
	return s
}

// admit returns an error if a process of an older release must not connect.
func (c *Cluster) admit(peer metadata.Member, supports metadata.Level) error {
	if supports >= c.Image().Level() {
		return nil
	}
	return c.View().Admit(peer, supports, c.Support())
}

// levelChange returns the command that updates the stored level, if that is out of date.
func (c *Cluster) levelChange() []metadata.Command {
	v := c.View()
	if next := v.NextLevel(c.Support()); next != v.Image.Level() {
		return []metadata.Command{metadata.SetLevel(next)}
	}
	return nil
}

// updateLevel stores the level that all members support.
func (t *controllerTerm) updateLevel(ctx context.Context) {
	before := t.Image().Level()
	t.proposeInTerm(ctx, t.levelChange())
	if after := t.Image().Level(); after != before {
		t.o.Logger.Info("cluster level changed", "from", before, "to", after)
	}
}

// AwaitLevel waits until the level of this build is in force, or a member is known to hold it back, or ctx ends. A broker
// calls it before it serves clients, because they read ApiVersions only once per connection.
func (c *Cluster) AwaitLevel(ctx context.Context) {
	sub := c.o.Quorum.Subscribe()
	defer sub.Close()
	for ctx.Err() == nil && c.Level() < metadata.SupportedLevel() {
		for id, level := range c.Support() {
			b, registered := c.Image().Broker(id)
			if level < metadata.SupportedLevel() && (level != metadata.UnknownLevel || registered && b.Fenced) {
				return
			}
		}
		pause, cancel := context.WithTimeout(ctx, retryPause) // the members' levels are not in the image
		_, _, _ = sub.Next(pause)
		cancel()
	}
}
