// Package kctlmsg defines Karst's own requests for cluster status and maintenance, which Kafka's
// protocol does not have. Each is a Method with a request type and a response type: kctl sends it
// with Method.Call, and a broker serves it with Method.API or Method.QueuedAPI. They use API keys
// that Apache Kafka will never use. Apart from a few calls between brokers, they are served on the
// client listeners, where ApiVersions lists them only to kctl.
//
// # Compatibility
//
// Bodies are JSON, and keys are only ever added, so the previous release of kctl can read a newer
// broker's response. A Go field may be renamed as long as its JSON tag stays the same, with one
// exception.
//
// Brokers also send Node and GroupProgress to each other in gob, which ignores tags and matches
// fields by their Go names. The exported fields of these two types, and of every type that they
// contain, must not be renamed: a broker of another release would silently read them as zero. The
// types themselves may be renamed.
package kctlmsg

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/protocol"
)

// The requests for the status and the maintenance of the cluster.
var (
	DescribeCluster        = Method[EmptyRequest, Cluster]{10000}
	DescribeNode           = Method[EmptyRequest, Node]{10001}
	DrainBroker            = Method[DrainRequest, ChangeResponse]{10002}
	Decommission           = Method[DecommissionRequest, DecommissionProgress]{10003}
	RemoveBroker           = Method[RemoveBrokerRequest, ChangeResponse]{10004}
	TransferRaftLeadership = Method[EmptyRequest, ChangeResponse]{10005}
)

// EmptyRequest is a request without parameters.
type EmptyRequest struct{}

// Cluster is the responding broker's view of the cluster. It may be stale while the metadata log has no leader.
type Cluster struct {
	ClusterID        string          `json:"cluster_id"`
	Name             string          `json:"name"`
	RespondingBroker int32           `json:"answered_by"`
	Controller       int32           `json:"controller"` // -1: the metadata log has no leader, nothing can be changed
	Term             uint64          `json:"term"`
	Commit           uint64          `json:"commit_index"`
	Applied          uint64          `json:"applied_index"` // by the responding broker
	ContactMs        int64           `json:"last_contact_ms"`
	Brokers          []Broker        `json:"brokers"`
	Servers          []RaftServer    `json:"raft_servers"`
	Partitions       PartitionCounts `json:"partitions"`
	Mirrors          int             `json:"mirrors,omitempty"` // DescribeMirrors has the details
}

// Broker is a registered broker.
type Broker struct {
	ID          int32  `json:"id"`
	Addr        string `json:"address"` // of its first listener
	Rack        string `json:"rack"`
	State       string `json:"state"`  // alive, fenced, draining
	Gossip      string `json:"gossip"` // alive, or not seen
	Raft        string `json:"raft"`   // leader, voter, nonvoter; none
	ClusterAddr string `json:"cluster_address"`
	Leaders     int    `json:"leaders"`
	Replicas    int    `json:"replicas"`
	OutOfSync   int    `json:"replicas_out_of_sync"`
	// FencedMs is how long the responding broker has known that this broker is fenced.
	FencedMs int64 `json:"fenced_ms,omitempty"`
	// LeaderlessPartitions counts the partitions that have no leader until this fenced broker
	// returns. LeaderlessTopics names their topics.
	LeaderlessPartitions int      `json:"awaited_partitions,omitempty"`
	LeaderlessTopics     []string `json:"awaited_topics,omitempty"`
}

// RaftServer is a member of the metadata log's quorum. Only the quorum's leader knows Match and
// ContactMs; -1 means unknown.
type RaftServer struct {
	ID        string `json:"id"`
	Broker    int32  `json:"broker"`
	Addr      string `json:"address"`
	Voter     bool   `json:"voter"`
	Leader    bool   `json:"leader"`
	Match     int64  `json:"match_index"`
	Lag       int64  `json:"lag"`
	ContactMs int64  `json:"last_contact_ms"`
}

// PartitionCounts holds partition counts.
type PartitionCounts struct {
	Total           int `json:"total"`
	Leaderless      int `json:"leaderless"`
	UnderReplicated int `json:"under_replicated"`
	UnderMinISR     int `json:"under_min_isr"`
	Reassigning     int `json:"moving"`
}

// Node is a broker's report on its own state. It is also sent in gob, so its fields and those of
// the types in it must keep their names; see the package comment.
//
// Strangers lists the brokers of other clusters that this broker has come across. Refusals
// summarizes the errors that it returns to clients.
type Node struct {
	ID       int32    `json:"id"`
	Version  string   `json:"version"`
	UptimeMs int64    `json:"uptime_ms"`
	Dirs     []LogDir `json:"log_dirs"`
	Raft     string   `json:"raft_state"`
	Applied  uint64   `json:"applied_index"`
	Snapshot uint64   `json:"last_index"`

	// SupportedLevel is the highest cluster level (Karst's feature version) that the broker's
	// release supports, and ClusterLevel is the current level.
	SupportedLevel int32 `json:"supported_level"`
	ClusterLevel   int32 `json:"cluster_level"`

	DirProblems   []DirProblem         `json:"log_dir_problems,omitempty"`
	MetadataError string               `json:"metadata_error,omitempty"` // why its metadata log cannot be written
	Strangers     []OtherClusterBroker `json:"strangers,omitempty"`
	// OfflineReplicas counts the replicas that the broker cannot serve. If such a replica is the
	// last of its partition, the metadata still shows it as the leader.
	OfflineReplicas int `json:"offline_replicas,omitempty"`
	// WaitingLeaders counts the partitions that the broker leads, but does not serve until it has
	// caught up with their archives. Partitions that a restore has yet to open are left out.
	WaitingLeaders int `json:"waiting_leaders,omitempty"`
	// Unrestored counts the partitions that the broker leads, and that a failed restore of the
	// whole cluster has not opened.
	Unrestored int `json:"unrestored_partitions,omitempty"`
	// LogBytes is the size of the broker's replicas.
	LogBytes *int64 `json:"log_bytes,omitempty"`
	// Certificates are the certificates of the broker's TLS listeners.
	Certificates []Certificate `json:"certificates,omitempty"`
	// Keys is nil for a broker that runs alone.
	Keys *ClusterKeys `json:"keys,omitempty"`
	// Archive indicates that the broker has an object store, or has a restore to report.
	// DescribeArchive has the details.
	Archive bool `json:"archive,omitempty"`
	// Background reports the broker's background work, with only the details that any user may see.
	// DescribeLogsResponse.Failing has the details that its caller may see.
	Background *BackgroundStatus `json:"background,omitempty"`
	// AloneOf is the number of brokers that the cluster was expected to have
	// (karst.bootstrap.expect). It is set only if that is above 1 although the cluster has no other
	// broker.
	AloneOf int32 `json:"alone_of,omitempty"`
	// Bound is the IP:PORT on which the caller's listener listens.
	Bound string `json:"bound_address,omitempty"`
	// HasMemoryLimit indicates whether a setting, GOMEMLIMIT or a container limits the broker's
	// memory.
	HasMemoryLimit *bool         `json:"has_memory_limit,omitempty"`
	Notify         *NotifyConfig `json:"notify,omitempty"`
	// Accepted has a digest of each entry of karst.findings.accepted, because the entries have
	// names that the caller may not see.
	Accepted []string `json:"accepted,omitzero"`
	// CrashesAgoMs has the ages of the last hour's restarts after an unclean shutdown, the oldest
	// first.
	CrashesAgoMs []int64 `json:"crashes_ago_ms,omitempty"`

	// Impairments is nil if the broker has not heard from a controller for some seconds.
	Impairments *Impairments `json:"impairments,omitempty"`
	// LapsedLeaders counts the partitions with unconfirmed leadership: the broker leads them
	// according to its own metadata, but does not serve them, because nobody confirms that it still
	// does.
	LapsedLeaders int    `json:"lapsed_leaders,omitempty"`
	GossipAddr    string `json:"gossip_address,omitempty"`
	// Losses counts the data losses that nobody has dismissed.
	Losses int `json:"losses,omitempty"`

	Refusals *ClientErrors `json:"refusals,omitempty"`
	// ClientCertificates lists the client certificates that may fail their next authentication.
	ClientCertificates []ClientCertificate `json:"client_certificates,omitempty"`
	// RefusedHandshakes has the error of the failed TLS handshake for each cluster port to which
	// the broker cannot connect, by address.
	RefusedHandshakes map[string]string `json:"refused_handshakes,omitempty"`
}

// Certificate describes the TLS certificate that a listener uses.
type Certificate struct {
	Listener string    `json:"listener"`
	Subject  string    `json:"subject"`
	Expires  time.Time `json:"expires"`
	Expiring bool      `json:"expiring"` // it is time to renew it
	Rejected bool      `json:"renewal_rejected"`
	// CRLProblem explains why the listener's certificate revocation lists are not up to date. The
	// last good ones stay in effect.
	CRLProblem string `json:"crl_problem,omitempty"`

	Rejection string `json:"rejection,omitempty"`  // why the renewal was rejected
	DueCA     string `json:"due_ca,omitempty"`     // which CA expires when, if it must be rotated
	Fault     string `json:"fault,omitempty"`      // why peers reject the certificate
	Doubt     string `json:"doubt,omitempty"`      // a warning: why some clients may reject it
	NewIssuer bool   `json:"new_issuer,omitempty"` // the warning appeared with a recent renewal
	Weak      bool   `json:"weak,omitempty"`       // the warning is about a weak key or signature

	// Expired indicates that Expires has passed according to the broker's clock.
	Expired bool `json:"expired,omitempty"`
}

// ClusterListener is the Listener of the cluster port's certificate.
const ClusterListener = "cluster"

// ClientCertificate is a certificate that a client uses, and that expires soon or whose CA is no
// longer trusted.
type ClientCertificate struct {
	Listener  string    `json:"listener"`
	Subject   string    `json:"subject"`
	Expires   time.Time `json:"expires"`
	DueCA     string    `json:"due_ca,omitempty"`
	Untrusted bool      `json:"untrusted,omitempty"` // its CA has left the trust store
}

// OtherClusterBroker is a broker of another cluster, found at an address where a member of this
// cluster was expected.
type OtherClusterBroker struct {
	Addr      string `json:"address"`
	ClusterID string `json:"cluster_id"`
	// Visitor indicates that the foreign broker initiated the contact, from an address at which
	// this broker expects no member of its cluster.
	Visitor bool `json:"visitor,omitempty"`
}

// LogDir is a log directory.
type LogDir struct {
	Path   string `json:"path"`
	Total  int64  `json:"total_bytes"`
	Usable int64  `json:"usable_bytes"`
	Error  string `json:"error,omitempty"` // it is offline
	// Grown is how far Usable has fallen in the last GrownInMs, which spans one or two minutes.
	// GrownInMs is 0 in a broker's first minutes.
	Grown     int64 `json:"grown_bytes,omitempty"`
	GrownInMs int64 `json:"grown_in_ms,omitempty"`
	// StrayBytes is the disk space that stray logs use.
	StrayBytes int64 `json:"stray_bytes,omitempty"`
	// LogBytes is the size of the directory's logs. It is nil if the disk has so much free space
	// that no finding is possible.
	LogBytes *int64 `json:"log_bytes,omitempty"`
	// Lacks is the shortfall of disk space: the bytes that must be freed before producers can write
	// again.
	Lacks int64 `json:"lacks_bytes,omitempty"`
	// Reserve are the bytes that producers must leave free.
	Reserve int64 `json:"reserve_bytes,omitempty"`
	// Device is the same for a broker's directories on one file system.
	Device string     `json:"device,omitempty"`
	Syncs  *SyncDelay `json:"syncs,omitempty"`
}

// SyncDelay reports how far a log directory is behind with its syncs. It is zero while the
// directory keeps up.
type SyncDelay struct {
	// OverdueMs is how much longer a record has been unsynced than its topic's settings allow.
	OverdueMs int64 `json:"overdue_ms,omitempty"`
	// ForMs is how long syncs have been late. AfterCopy indicates that it counts from when the
	// broker last caught up on a replication backlog.
	ForMs     int64 `json:"for_ms,omitempty"`
	AfterCopy bool  `json:"after_copy,omitempty"`
}

// DrainRequest moves the leaderships of a broker away, and keeps them away until it starts again;
// Undo reverses the drain.
type DrainRequest struct {
	Broker int32 `json:"broker"`
	Undo   bool  `json:"undo"`
	DryRun bool  `json:"dry_run"`
	// ContinueOnly only continues a drain: the request changes nothing if the broker is no longer
	// draining.
	ContinueOnly bool `json:"again,omitempty"`
}

// DecommissionRequest reassigns all replicas of a broker to other brokers. Cancel stops the
// decommission, and Status only asks for its progress. DryRun changes nothing either, but also
// reports why the request would be rejected.
type DecommissionRequest struct {
	Broker int32 `json:"broker"`
	Cancel bool  `json:"cancel"`
	Status bool  `json:"status"`
	DryRun bool  `json:"dry_run"`
	// Throttle limits the reassignments, in bytes per second.
	Throttle int64 `json:"throttle,omitempty"`
	// AllowStranded must be set for a broker of 0.8.0, whose dry run otherwise fails if replicas are
	// stranded.
	AllowStranded bool `json:"partly,omitempty"`
	// Abandon lists the stranded replicas to abandon, exactly as a dry run reported them.
	Abandon []StrandedReplica `json:"give_up,omitempty"`
	// Since is the last response that a waiting command has received. The request then only
	// continues the decommission: it changes nothing if the decommission has been cancelled since
	// that response.
	Since *DecommissionProgress `json:"since,omitempty"`
}

// DecommissionProgress describes how far a decommission has come.
type DecommissionProgress struct {
	Left        int `json:"replicas_left"`
	Reassigning int `json:"replicas_moving"`
	// Plan is the result of a dry run, for the replicas that are not being reassigned yet.
	Plan *RebalancePlan `json:"plan,omitempty"`
	// Stuck counts the replicas among Left that are stranded (see StrandedReplica). A dry run lists
	// them.
	Stuck    int               `json:"replicas_stranded,omitempty"`
	Stranded []StrandedReplica `json:"stranded,omitempty"`
	// Draining holds for one Incarnation of the broker, so a restart ends it.
	Draining    bool   `json:"draining,omitempty"`
	Incarnation string `json:"incarnation,omitempty"`
	Failure
}

// CancelledSince reports whether somebody has cancelled the decommission since an earlier response:
// the broker has stopped draining without a restart, or a reassignment has ended and left its
// replica there.
func (p DecommissionProgress) CancelledSince(before DecommissionProgress) bool {
	undrained := before.Draining && !p.Draining && p.Incarnation == before.Incarnation
	return undrained || p.Reassigning < before.Reassigning && p.Left-p.Reassigning > before.Left-before.Reassigning
}

// RemoveBrokerRequest unregisters a broker that is permanently lost.
type RemoveBrokerRequest struct {
	Broker int32 `json:"broker"`
	// Force unregisters it even if it still has replicas.
	Force  bool `json:"force"`
	DryRun bool `json:"dry_run"`
	// Since makes the removal the last step of a decommission; see DecommissionRequest.
	Since *DecommissionProgress `json:"since,omitempty"`
}

// ChangeResponse is the response to a request that changes something and has no response type of
// its own.
type ChangeResponse struct {
	Failure
	Leaders  int `json:"leaders"`  // leaderships that the broker still has, or would lose
	Replicas int `json:"replicas"` // replicas that the broker still has, or would lose
	// Cancelled indicates that nothing was changed, because the operation that the request
	// continues has been cancelled.
	Cancelled bool `json:"undone,omitempty"`
}

// Failure is the error in a response. The zero value means success.
type Failure struct {
	Code   int16  `json:"error_code,omitempty"` // Kafka's error code
	Reason string `json:"error,omitempty"`
	Cause  Cause  `json:"error_cause,omitempty"`
}

// Err returns the failure as an error, or nil for a success.
func (f Failure) Err() error {
	if f.Code == 0 && f.Reason == "" {
		return nil
	}
	return errors.New(f.Reason)
}

// AsFailure gives generic code the Failure of any response that embeds one.
func (f Failure) AsFailure() Failure { return f }

// Method is one of Karst's own APIs, with request type Q and response type A. Its methods are not
// inlined, because the compiler would copy them into several wrappers for each API, in every
// package.
type Method[Q, A any] struct{ key int16 }

// Requester sends requests to one broker. *kgo.Broker implements it.
type Requester interface {
	Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error)
}

// Call sends the request to a broker and returns its response.
//
//go:noinline
func (m Method[Q, A]) Call(ctx context.Context, to Requester, q Q) (A, error) {
	a, err := call(ctx, to, &request{frame{protocol.KarstAPIKey(m.key), q}, func() any { return new(A) }})
	if err != nil {
		var none A
		return none, err
	}
	return *a.(*A), nil
}

// call returns the body of the response.
func call(ctx context.Context, to Requester, req *request) (any, error) {
	resp, err := to.Request(ctx, req)
	if err != nil {
		return nil, err
	}
	r, ok := resp.(*response)
	if !ok {
		return nil, fmt.Errorf("internal error: the response to a Karst request (API key %d) has the wrong type, %T",
			req.Key(), resp)
	}
	return r.body, r.denied
}

// API returns the protocol.API that serves the method. serve must respond with Reply, immediately
// or later.
//
//go:noinline
func (m Method[Q, A]) API(serve func(*protocol.Call, Q)) protocol.API {
	return protocol.NewCustomAPI(m.key, 0, 0, func() *request { return &request{frame: frame{protocol.KarstAPIKey(m.key), new(Q)}} },
		func(c *protocol.Call, r *request) { serve(c, *r.body.(*Q)) })
}

// Reply responds to a call.
//
//go:noinline
func (m Method[Q, A]) Reply(c *protocol.Call, a A) {
	c.Reply(&response{frame: frame{protocol.KarstAPIKey(m.key), a}})
}

// Key is the method's API key.
func (m Method[Q, A]) Key() int16 { return m.key }

// DecodeBodies returns the request and response bodies of the messages that protocol.API.Observe
// receives.
//
//go:noinline
func (m Method[Q, A]) DecodeBodies(req kmsg.Request, resp kmsg.Response) (q Q, a A, ok bool) {
	if r, own := resp.(*response); own {
		a, ok = r.body.(A) // the response of ReplyDenied has another type
	}
	return *req.(*request).body.(*Q), a, ok
}

// frame implements the part of kmsg's interfaces that requests and responses share, for a JSON body.
// It has no type parameter, which would copy its code for each method.
type frame struct {
	protocol.KarstAPIKey
	body any // a value to send, or a pointer to read into
}

// AppendTo is part of kmsg.Request and kmsg.Response.
func (f *frame) AppendTo(b []byte) []byte {
	text, err := json.Marshal(f.body)
	if err != nil {
		panic(fmt.Sprintf("private: %T does not encode: %v", f.body, err))
	}
	return append(b, text...)
}

// ReadFrom is part of kmsg.Request and kmsg.Response.
func (f *frame) ReadFrom(b []byte) error { return json.Unmarshal(b, f.body) }

type request struct {
	frame
	newResponse func() any // nil on the broker
}

// ResponseKind is part of kmsg.Request.
func (r *request) ResponseKind() kmsg.Response {
	return &response{frame: frame{r.KarstAPIKey, r.newResponse()}}
}

type response struct {
	frame
	denied error
}

// Failure implements protocol.KarstResponse.
func (r *response) Failure() (code int16, reason string) {
	body, ok := r.body.(interface{ AsFailure() Failure })
	if !ok || body.AsFailure() == (Failure{}) {
		return 0, ""
	}
	return cmp.Or(body.AsFailure().Code, kerr.UnknownServerError.Code), body.AsFailure().Reason
}

// RequestKind is part of kmsg.Response. Karst never calls it.
func (r *response) RequestKind() kmsg.Request { return nil }
