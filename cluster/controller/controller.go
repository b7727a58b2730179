// Package controller turns the metadata image and a request into a command for the Raft log. It validates requests, places
// replicas, elects leaders and merges settings. It is pure: callers pass in time, ids and random numbers. Each command carries a
// precondition, so it is refused if a conflicting one is applied first.
//
// One command fences a broker and moves all its partitions, so every replica takes its new role
// once. The brokers of a rack that fail together are fenced together.
//
// A reassignment (KIP-455) adds the new replicas to the old ones at once. It completes in one step
// when all added replicas are in the ISR and the remaining ISR is large enough. Until then it can
// be cancelled or replaced. The throttle of a move is a record in the image that names its target,
// and the controller deletes it. So the throttle ends with the move, whichever process dies, and is
// never taken for a throttle that a user has set.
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
	// Self is the broker that decides; settings of another broker are refused.
	Self metadata.BrokerID
	// StaticConfig are this broker's settings from file, environment and flags.
	StaticConfig map[string]string
	// PeerDefaults are those of the other brokers.
	PeerDefaults expiry.Defaults
	// Defaults apply where a request to create a topic gives no value.
	Defaults config.Topics
	// Impaired brokers lead only where no other replica is fitter, and get new partitions only if
	// the other brokers are too few.
	Impaired impairment.State

	minISRCache *minISRCache  // for the most recent topic; nil: no caching
	isrLists    *isrListCache // if nil, changes do not share their ISR lists
}

// minISRCache caches min.insync.replicas of one topic.
type minISRCache struct {
	topic string
	value int
}

// RandomInputs holds the random values that creating a topic needs, so that this package stays
// deterministic.
type RandomInputs struct {
	ID    uuid.UUID // of the new topic
	Start uint64    // selects the broker that gets the first partition
}

// Layers returns the layers of settings that a resource inherits. The caller fills in the
// resource's own settings.
func (v View) Layers() config.Layers { return v.PeerDefaults.Layers(v.Image, v.Self, v.StaticConfig) }
