// Package controller makes the controller's decisions. Given the metadata image (a View) and a
// request or event, it returns a command for the Raft log. It validates requests, assigns replicas,
// elects leaders, fences brokers, chooses the voters and merges settings; package cluster runs the
// controller and proposes the commands. This package does no I/O: callers pass in time, ids and
// random numbers. Each command carries a precondition, so it is rejected if a conflicting command
// is applied first.
//
// A single command fences a broker and updates all its partitions, so every replica changes its
// role only once. Brokers of one rack that fail together are fenced together.
//
// A reassignment (KIP-455) immediately adds the new replicas to the old ones. It completes in one
// step when all added replicas are in the ISR and the remaining ISR is large enough. Until then it
// can be cancelled or replaced. Its throttle is a record in the image that names the target
// replicas, and the controller deletes that record. So the throttle ends with the reassignment even
// if a process dies, and is never confused with a throttle that a user has set.
package controller

import (
	"github.com/karstlog/karst/cluster/expiry"
	"github.com/karstlog/karst/cluster/impairment"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/uuid"
)

// MaxPartitionsPerRequest bounds what one request may create. Kafka's controller has the same bound.
const MaxPartitionsPerRequest = 10_000

// View is the input of the controller's decisions: the cluster metadata and this broker's settings.
type View struct {
	Image *metadata.Image
	// Self is the broker that makes the decision. Changes to another broker's settings are
	// rejected.
	Self metadata.BrokerID
	// StaticConfig holds this broker's settings from its file, environment and flags.
	StaticConfig map[string]string
	// PeerDefaults holds the static settings of the other brokers.
	PeerDefaults expiry.PeerDefaults
	// Defaults apply where a request to create a topic gives no value.
	Defaults config.Topics
	// Impaired lists the impaired brokers. Such a broker leads a partition only if no other replica
	// is fitter, and gets new partitions only if there are too few other brokers.
	Impaired impairment.State

	minISRCache *minISRCache  // for the most recent topic; nil: no caching
	isrLists    *isrListCache // if nil, changes do not share their ISR lists
}

// minISRCache caches min.insync.replicas of one topic.
type minISRCache struct {
	topic string
	value int
}

// TopicRandomness holds the random values that creating a topic needs. The caller supplies them, so
// that this package stays deterministic.
type TopicRandomness struct {
	ID    uuid.UUID // of the new topic
	Start uint64    // selects the broker that gets the first partition
}

// ConfigLayers returns the layers of settings that a resource inherits. The caller fills in the
// resource's own settings.
func (v View) ConfigLayers() config.Layers {
	return v.PeerDefaults.ConfigLayers(v.Image, v.Self, v.StaticConfig)
}
