package node

import (
	"context"
	"fmt"
	"maps"
	"strconv"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/config"
	"github.com/karstlog/karst/protocol"
)

// followSettings applies changes of dynamic broker settings. Partitions apply topic settings themselves.
// It also wakes the restores, which then need no subscription of their own.
func (n *Node) followSettings(ctx context.Context) error {
	sub := n.quorum.Subscribe()
	defer sub.Close()
	for _, o := range controller.OutdatedSettings(n.cluster.View()) {
		n.log.Warn(o.Reason+"; "+o.Fix, "resource", o.Resource, "options", o.Name)
	}
	for {
		_, delta, err := sub.Next(ctx)
		if err != nil {
			if ctx.Err() != nil {
				return nil
			}
			return fmt.Errorf("watch dynamic settings: %w", err)
		}
		if delta.Restore {
			n.restores.Changed()
		}
		for _, r := range delta.Configs {
			if r.Type == metadata.ResourceBroker {
				n.applySettings()
				break
			}
		}
	}
}

// applySettings applies the settings that can change at run time.
func (n *Node) applySettings() {
	n.applying.Lock()
	defer n.applying.Unlock()
	im := n.quorum.Image()
	if b, err := n.loginSettings(im); err == nil { // an error is met again, and reported, below
		n.logins.Apply(b)
	}
	b, err := n.effectiveSettings(im)
	if err != nil { // unexpected, since each setting was checked when it was set
		n.log.Error("the new settings conflict; keeping the previous ones", "err", err)
		return
	}
	n.server.SetConnectionLimits(connectionLimits(b.Network))
	n.quotas.SetConnectionRates(b.Quotas.ConnectionRates)
	n.quotas.SetReplayRate(replayRate(b.Storage))
	agreed := n.set.Layers(im, "")
	b.Storage.Cleaner.Enable = agreed.BrokerBool("log.cleaner.enable")
	n.dirs.SetCleaner(cleanerOptions(b.Storage.Cleaner, memoryLimit(n.o.Config)))
	n.quorum.SetStallLimit(b.Storage.MetadataStall)
	n.dirs.SetMoveRate(b.Storage.MoveBytesPerSecond)
	n.dirs.SetLimits(dirsLimits(b.Storage))
	n.handlers.SetVerification(b.Transactions.Verify)
	n.archive.applySettings(b.Archive)
}

// settingsAtStart returns the settings for opening the logs, including dynamic ones.
func (n *Node) settingsAtStart() *config.Broker {
	b, err := n.effectiveSettings(n.quorum.Image())
	if err != nil { // applySettings reports the error
		return n.o.Config
	}
	return b
}

// effectiveSettings overlays the static settings with the cluster-wide and per-broker dynamic ones.
func (n *Node) effectiveSettings(im *metadata.Image) (*config.Broker, error) {
	merged := maps.Clone(n.o.Static)
	if merged == nil {
		merged = map[string]string{}
	}
	maps.Copy(merged, im.Configs(metadata.Resource{Type: metadata.ResourceBroker}))
	maps.Copy(merged, im.Configs(metadata.Resource{Type: metadata.ResourceBroker, Name: strconv.Itoa(int(n.id))}))
	b, _, err := config.ParseBroker(merged)
	return b, err
}

func connectionLimits(c config.Network) protocol.ConnectionLimits {
	limits := protocol.ConnectionLimits{
		Max: connectionLimit(int(c.MaxConnections), openFileLimit()), MaxPerIP: int(c.MaxConnectionsPerIP), PerIP: resolveIPLimits(c.PerIPOverrides),
		PerListener: c.PerListener,
	}
	if limits.Max < int(c.MaxConnections) {
		limits.Descriptors = openFileLimit()
	}
	return limits
}
