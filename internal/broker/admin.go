package broker

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster"
	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol"
)

// Admin changes the cluster. *cluster.Cluster implements it.
type Admin interface {
	CreateTopics(ctx context.Context, topics []controller.NewTopic, o cluster.CreateTopicsOptions) []cluster.CreateTopicResult
	DeleteTopics(ctx context.Context, ids []uuid.UUID) []error
	CreatePartitions(ctx context.Context, more []controller.NewPartitions, validateOnly bool) []error
	AlterConfigs(ctx context.Context, changes []controller.ConfigChange, validateOnly bool) []error
	ElectLeaders(ctx context.Context, of []controller.TopicPartition, unclean bool) []cluster.ElectionResult
	Reassign(ctx context.Context, rs []controller.Reassignment) []error
	// RemoveBroker takes a broker out of the cluster and its quorum.
	RemoveBroker(ctx context.Context, id metadata.BrokerID) error
	DescribeQuorum(ctx context.Context) (cluster.QuorumInfo, error)
	// AutoCreateTopics creates topics in the background with the default settings; names that
	// cannot be created are dropped.
	AutoCreateTopics(names []string, created func(name string))
	// CreateTopicAsync creates one topic in the background, with the partitions and settings that t
	// gives.
	CreateTopicAsync(t controller.NewTopic)
	// ControllerView returns the controller's input: the current state of the cluster.
	ControllerView() controller.View
	Leader() (metadata.BrokerID, bool)
	Image() *metadata.Image
	Security() cluster.SecurityAdmin
}

// adminAPI holds the handlers that describe or change the cluster.
type adminAPI struct {
	id     metadata.BrokerID
	set    *replica.Set
	admin  Admin
	authz  *Authorizer
	quotas *Quotas
	groups config.Groups
	log    *slog.Logger

	events        *EventRecorder
	checkSettings func(*metadata.Image, metadata.SetConfigs) error
	applySettings func()

	autoCreate    bool  // auto.create.topics.enable
	deleteEnabled bool  // delete.topic.enable
	maxDescribe   int32 // max.request.partition.size.limit
	level         *slog.LevelVar
	leaderless    leaderlessConnections
}

func newAdminAPI(o Options) *adminAPI {
	return &adminAPI{
		log: o.Logger,
		id:  o.ID, set: o.Set, admin: o.Admin, autoCreate: o.Topics.AutoCreate, deleteEnabled: o.Topics.DeleteEnable,
		maxDescribe: o.Topics.MaxDescribePartitions, level: o.Level, groups: o.GroupConfig, authz: o.Authorizer, quotas: o.Quotas,
		checkSettings: o.CheckSettings, applySettings: o.ApplySettings, events: o.Events,
	}
}

func (a *adminAPI) apis() []protocol.API {
	return []protocol.API{
		protocol.NewAPI(0, 13, a.metadata),
		protocol.NewAPI(0, 7, a.createTopics),
		protocol.NewAPI(0, 6, a.deleteTopics),
		protocol.NewAPI(0, 4, a.describeConfigs),
		protocol.NewAPI(0, 2, a.alterConfigs),
		protocol.NewAPI(0, 3, a.createPartitions),
		protocol.NewAPI(0, 1, a.incrementalAlterConfigs),
		protocol.NewAPI(0, 2, a.electLeaders),
		protocol.NewAPI(0, 1, a.alterReassignments),
		protocol.NewAPI(0, 0, a.listReassignments),
		protocol.NewAPI(0, 2, a.describeQuorum),
		protocol.NewAPI(0, 2, a.updateFeatures),
		protocol.NewAPI(0, 2, a.describeCluster),
		protocol.NewAPI(0, 0, a.unregisterBroker),
		protocol.NewAPI(0, 1, a.listConfigResources),
		protocol.NewAPI(0, 0, a.describeTopicPartitions),
	}
}

// controllerID returns the controller to report to clients. Any broker accepts admin requests.
func (a *adminAPI) controllerID() int32 {
	if id, ok := a.admin.Leader(); ok {
		return int32(id)
	}
	return -1
}

// endpoint returns a broker's address on the given listener.
func endpoint(b *metadata.Broker, listener string) (metadata.Endpoint, bool) {
	i := slices.IndexFunc(b.Endpoints, func(e metadata.Endpoint) bool { return e.Name == listener })
	if i < 0 {
		return metadata.Endpoint{}, false
	}
	return b.Endpoints[i], true
}

func ids(brokers []metadata.BrokerID) []int32 {
	out := make([]int32, len(brokers))
	for i, b := range brokers {
		out[i] = int32(b)
	}
	return out
}

// reportedISR returns the ISR to report to clients. Karst keeps the last member in the ISR while
// its broker is down, because it has all records. Apache Kafka reports such a replica as eligible
// instead.
func reportedISR(im *metadata.Image, p metadata.Partition) []int32 {
	out := []int32{}
	for _, id := range p.ISR {
		if b, ok := im.Broker(id); ok && !b.Fenced {
			out = append(out, int32(id))
		}
	}
	return out
}

// eligibleLeaderReplicas returns the eligible leader replicas to report to clients: those that may
// lead but are not in the reported ISR.
func eligibleLeaderReplicas(im *metadata.Image, p metadata.Partition) []int32 {
	isr, out := reportedISR(im, p), []int32{}
	for _, id := range p.Replicas {
		may := slices.Contains(p.ELR, id) || slices.Contains(p.ISR, id) && !p.Unverified
		if may && !slices.Contains(isr, int32(id)) {
			out = append(out, int32(id))
		}
	}
	return out
}

// offlineReplicas lists the replicas whose broker is down.
func offlineReplicas(im *metadata.Image, p metadata.Partition) []int32 {
	out := []int32{}
	for _, r := range p.Replicas {
		if b, ok := im.Broker(r); !ok || b.Fenced {
			out = append(out, int32(r))
		}
	}
	return out
}

// errorMessage returns err's text for a response, or nil if err is nil.
func errorMessage(err error) *string {
	if err == nil {
		return nil
	}
	text := err.Error()
	return &text
}

func nilIfEmpty(s string) *string {
	if s == "" {
		return nil
	}
	return &s
}

// adminContext returns a context with the client's timeout, capped at a minute so that a stuck quorum cannot block the request
// forever.
func adminContext(c *protocol.Call, millis int32) (context.Context, context.CancelFunc) {
	limit := time.Minute
	if d := time.Duration(millis) * time.Millisecond; d > 0 && d < limit {
		limit = d
	}
	return context.WithTimeout(c.Ctx(), limit)
}

// awaitApplied waits until this broker has applied the committed change, so that the client can use
// it immediately. A timeout is not an error, because the change is already committed.
func (a *adminAPI) awaitApplied(ctx context.Context) {
	_ = a.set.WaitApplied(ctx, a.admin.Image().Index())
}

var (
	errDeletionDisabled = errors.New("topic deletion is disabled")
	errEndpointType     = errors.New("the requested endpoint type is not served by this broker")
	errDuplicateTopic   = errors.New("the topic appears more than once in the request")
	errElectionType     = errors.New("unknown election type")
	errFeatureLevel     = errors.New("cannot change the feature level")
	errBadRequest       = &controller.RequestError{Reason: "Specify either a topic name or a topic id, but not both."}
)
