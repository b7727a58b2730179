package broker

import (
	"fmt"
	"slices"

	"github.com/karstlog/karst/protocol"
)

// feature is one of Kafka's features (KIP-584). Its level is derived from the cluster level and is
// not stored.
type feature struct {
	name      string
	min, max  int16
	finalized int16 // the level in effect; 0: off
}

var features = []feature{
	{name: "metadata.version", min: 7, max: 33, finalized: 33},
	{name: "kraft.version", max: 1},
	{name: "eligible.leader.replicas.version", max: 1, finalized: 1},
	// Producers bump their epoch after each transaction, and add partitions by writing to them (KIP-890).
	{name: "transaction.version", max: 2, finalized: 2},
	{name: protocol.FeatureConsumerGroups, max: 1, finalized: 1},
	{name: protocol.FeatureShareGroups, max: 2, finalized: 2},
	{name: protocol.FeatureStreamsGroups, max: 1, finalized: 1},
}

// Features returns the features for an ApiVersions response. The epoch is the index of the metadata
// image, because a client that stays connected across an upgrade accepts new levels only with a
// higher epoch.
func (b *Broker) Features() protocol.Features {
	all := protocol.Features{FinalizedEpoch: int64(b.set.Image().Index())}
	all.Telemetry = b.telemetry.HasSubscriptions()
	for _, f := range features {
		all.Supported = append(all.Supported, protocol.Feature{Name: f.name, Min: f.min, Max: f.max})
		if f.finalized > 0 {
			all.Finalized = append(all.Finalized, protocol.Feature{Name: f.name, Min: f.finalized, Max: f.finalized})
		}
	}
	return all
}

// checkFeature returns an error unless level is the feature's current level.
func checkFeature(name string, level int16) error {
	i := slices.IndexFunc(features, func(f feature) bool { return f.name == name && f.min <= level && level <= f.max })
	switch {
	case i < 0:
		return fmt.Errorf("%w: feature %s is unknown or does not support level %d", errFeatureLevel, name, level)
	case level != features[i].finalized:
		return fmt.Errorf("%w: the level of feature %s is determined by the broker version and cannot be set to %d",
			errFeatureLevel, name, level)
	}
	return nil
}
