package node

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/protocol"
)

// watchSettings applies changes of dynamic broker settings. Partitions apply topic settings
// themselves. It also wakes the restore service, which therefore needs no metadata subscription of
// its own.
func (n *Node) watchSettings(ctx context.Context) error {
	sub := n.quorum.Subscribe()
	defer sub.Close()
	for _, o := range controller.OutdatedSettings(n.cluster.ControllerView()) {
		n.log.Warn(o.Reason+"; "+o.Fix, "resource", o.Resource, "options", o.Name)
	}
	for {
		_, delta, err := sub.Next(ctx)
		if err != nil {
			if ctx.Err() != nil {
				return nil
			}
			return fmt.Errorf("failed to watch dynamic settings: %w", err)
		}
		if delta.Restore {
			n.restores.Changed()
			n.retained.RestoreChanged()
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
	if b, err := n.authSettings(im); err == nil { // an error recurs below, where it is reported
		n.authn.ApplyConfig(b)
	}
	b, conflicts := n.effectiveSettings(im)
	for name, err := range conflicts {
		n.log.Error("a dynamic setting conflicts with this broker's other settings and is not applied",
			"options", name, "err", err)
	}
	n.server.SetConnectionLimits(connectionLimits(b.Network))
	n.quotas.SetConnectionRates(b.Quotas.ConnectionRates)
	n.quotas.SetColdReadRate(replayRate(b.Storage))
	agreed := n.set.ConfigLayers(im, "")
	b.Storage.Cleaner.Enable = agreed.BrokerBool("log.cleaner.enable")
	n.dirs.SetCleanerOptions(cleanerOptions(b.Storage.Cleaner, memoryLimit(n.o.Config)))
	n.quorum.SetWriteStallLimit(b.Storage.MetadataStall)
	n.dirs.SetMoveRate(b.Storage.MoveBytesPerSecond)
	n.dirs.SetLimits(dirsLimits(b.Storage))
	n.handlers.SetTxnPartitionVerification(b.Transactions.Verify)
	n.archive.applySettings(b.Archive)
}

// startupSettings returns the settings for opening the logs, including dynamic ones.
func (n *Node) startupSettings() *config.Broker {
	b, _ := n.effectiveSettings(n.quorum.Image()) // applySettings reports the conflicts
	return b
}

// effectiveSettings overlays the static settings with the cluster-wide and per-broker dynamic ones.
//
// The broker that accepted a dynamic setting did not know this broker's configuration file, so the
// two can conflict. A conflicting setting is omitted, and returned with its error.
func (n *Node) effectiveSettings(im *metadata.Image) (_ *config.Broker, conflicts map[string]error) {
	dynamic := overlay(im.Configs(metadata.Resource{Type: metadata.ResourceBroker}),
		im.Configs(metadata.Resource{Type: metadata.ResourceBroker, Name: strconv.Itoa(int(n.id))}))
	if b, _, err := config.ParseBroker(overlay(n.o.Static, dynamic)); err == nil {
		return b, nil
	}
	effective, applied := n.o.Config, n.o.Static
	for again := true; again; { // a setting may be valid only after another
		again, conflicts = false, map[string]error{}
		for _, name := range slices.Sorted(maps.Keys(dynamic)) {
			trial := overlay(applied, map[string]string{name: dynamic[name]})
			b, _, err := config.ParseBroker(trial)
			if err != nil {
				conflicts[name] = err
				continue
			}
			effective, applied, again = b, trial, true
			delete(dynamic, name)
		}
	}
	return effective, conflicts
}

// overlay returns a new map with the settings of both. Those of upper win.
func overlay(lower, upper map[string]string) map[string]string {
	both := maps.Collect(maps.All(lower))
	maps.Copy(both, upper)
	return both
}

func connectionLimits(c config.Network) protocol.ConnectionLimits {
	limits := protocol.ConnectionLimits{
		Max: connectionLimit(int(c.MaxConnections), openFileLimit()), MaxPerIP: int(c.MaxConnectionsPerIP), PerIP: resolveIPLimits(c.PerIPOverrides),
		PerListener: c.PerListener,
	}
	if limits.Max < int(c.MaxConnections) {
		limits.OpenFileLimit = openFileLimit()
	}
	return limits
}
