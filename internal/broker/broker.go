// Package broker implements the handlers of the Kafka APIs. Each API has one file, named after its
// key. A handler authorizes and validates the request, calls the package that owns the logic, and
// responds. Those packages return Go errors, which errors.go maps to Kafka's error codes.
//
// Handlers are methods of small structs that hold only their dependencies. Each struct lists its
// routes in apis(). Broker.APIs returns the routes for the client listeners, and InternalAPIs
// returns those that followers use on the cluster port.
//
// Four components apply across all APIs:
//   - Authorizer enforces ACLs and writes the audit log (authz*.go). permissions.go lists the
//     permissions that each API requires.
//   - Quotas throttles clients (quotas.go).
//   - EventRecorder adds administrative changes to the cluster's event history (event*.go).
//   - ErrorRecorder counts error responses for the health checks (error_stats.go).
package broker

import (
	"cmp"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/clusterview/telemetry"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group/coordinator"
	"github.com/karstlog/karst/internal/schema/registry/validation"
	"github.com/karstlog/karst/protocol"
	txncoordinator "github.com/karstlog/karst/txn/coordinator"
)

// Options configures a Broker. The fields up to Txns are required.
type Options struct {
	ID     metadata.BrokerID
	Set    *replica.Set
	IDs    ProducerIDAllocator
	Dirs   LogDirs
	Admin  Admin
	Groups *coordinator.Coordinator
	Share  *ShareGroupServices
	Txns   *txncoordinator.Coordinator

	Authorizer   *Authorizer // nil: everything is allowed and nothing is audited
	Quotas       *Quotas     // nil: nobody is throttled
	Tokens       config.DelegationTokens
	Events       *EventRecorder // nil: resets and auto-created topics are not recorded
	Topics       config.Topics  // rules for creating, deleting and describing topics
	Transactions config.Transactions
	GroupConfig  config.Groups
	Wall         func() time.Time // clock for record timestamps; nil: time.Now
	Logger       *slog.Logger
	Level        *slog.LevelVar        // Logger's level, which clients may change; nil: fixed
	Registry     prometheus.Registerer // nil: nothing is counted

	FetchMaxBytes int // fetch.max.bytes; 0: Kafka's default of 55 MiB
	SessionSlots  int // max.incremental.fetch.session.cache.slots; 0: Kafka's default of 1,000; -1: none

	SessionBytes int64 // the memory budget's share for fetch sessions; 0: none is set

	// CheckSettings rejects a change of this broker's own settings that the broker could not apply.
	// It may be nil.
	CheckSettings func(*metadata.Image, metadata.SetConfigs) error

	// ApplySettings puts the broker settings of the newest metadata image into effect. It may be nil.
	ApplySettings func()

	// AfterBackup runs a deletion of records as soon as no running backup needs those records. It
	// may be nil.
	AfterBackup func(*replica.Partition, func())

	// Schemas is the schema registry that is used for topics which validate their records' schemas.
	Schemas validation.Registry

	Telemetry *telemetry.Receiver // nil: a receiver without subscriptions is used
}

// Broker holds the handlers of all APIs.
type Broker struct {
	set      *replica.Set
	admin    Admin
	handlers []handlers
	verify   *atomic.Bool // shared by the handlers that verify transactions

	telemetry *telemetry.Receiver
}

// handlers is a group of APIs that need the same components.
type handlers interface {
	apis() []protocol.API
}

// New builds the handlers. It starts nothing.
func New(o Options) *Broker {
	o.setDefaults()
	m := newMetrics(o.Registry)
	hint := leaderHint{set: o.Set}
	fetches := &fetchAPI{
		set: o.Set, hint: hint, metrics: m, authz: o.Authorizer,
		sessions: newSessionCache(o.SessionSlots, sessionPartitionLimit(o.SessionBytes)),
		maxBytes: o.FetchMaxBytes, converting: newConversions(), checkInterval: connectionCheckInterval,
		pool: &sync.Pool{New: newFetch}, quotas: o.Quotas,
	}
	m.watchFetches(fetches)
	verify := new(atomic.Bool)
	verify.Store(o.Transactions.Verify)
	return &Broker{set: o.Set, admin: o.Admin, verify: verify, telemetry: o.Telemetry, handlers: []handlers{
		&produceAPI{
			set: o.Set, wall: o.Wall, hint: hint, metrics: m, pool: &sync.Pool{New: newProduce},
			txns: txnVerifier{txns: o.Txns, verify: verify}, authz: o.Authorizer, schemas: o.Schemas,
		},
		fetches,
		&offsetsAPI{set: o.Set, admin: o.Admin, authz: o.Authorizer, afterBackup: o.AfterBackup},
		newTxnAPI(o, verify),
		&logDirsAPI{dirs: o.Dirs, set: o.Set, authz: o.Authorizer},
		saslAPI{},
		telemetryAPI{o.Telemetry},
		aclAPI{o.Authorizer},
		newAdminAPI(o),
		newAccountsAPI(o),
		newGroupAPI(o),
		&shareAPI{groupAPI: newGroupAPI(o), maxBytes: o.FetchMaxBytes},
	}}
}

func (o *Options) setDefaults() {
	if o.Telemetry == nil {
		o.Telemetry = telemetry.NewReceiver(1 << 20)
	}
	if o.Wall == nil {
		o.Wall = time.Now
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.FetchMaxBytes <= 0 {
		o.FetchMaxBytes = 55 << 20
	}
	o.SessionSlots = cmp.Or(o.SessionSlots, 1000)
}

// InternalOptions configures the handlers of the cluster port.
type InternalOptions struct {
	Set *replica.Set
	// FetchMaxBytes bounds one response to a follower, whatever the follower requests; 0: Kafka's
	// default of 55 MiB.
	FetchMaxBytes int
}

// InternalAPIs returns the routes for followers. They expose uncommitted records, so serve them on the cluster port only.
func InternalAPIs(o InternalOptions) []protocol.API {
	if o.FetchMaxBytes <= 0 {
		o.FetchMaxBytes = 55 << 20
	}
	return (&followerAPI{set: o.Set, maxBytes: o.FetchMaxBytes}).apis()
}

// SetTxnPartitionVerification changes transaction.partition.verification.enable for later requests.
func (b *Broker) SetTxnPartitionVerification(on bool) { b.verify.Store(on) }

// APIs returns the routes of all handlers, for protocol.NewServer.
func (b *Broker) APIs() []protocol.API {
	var all []protocol.API
	for _, g := range b.handlers {
		all = append(all, g.apis()...)
	}
	for _, api := range all {
		mustHavePermissions(api.Key)
	}
	slices.SortFunc(all, func(x, y protocol.API) int { return int(x.Key) - int(y.Key) })
	return all
}
