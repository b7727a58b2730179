package kctlmsg

import "strconv"

// DescribeProducerStats asks a broker which clients have written to topics on it since it started.
var DescribeProducerStats = Method[ProducerStatsRequest, ProducerStatsResponse]{10095}

// Client identifies a client, as far as the broker knows it.
type Client struct {
	ClientID string `json:"client_id"`
	User     string `json:"user"` // the principal; empty if unauthenticated
	Host     string `json:"host"`
}

// ClientErrors is a broker's report on the errors that it returns to its clients. Lasting has the
// streaks of errors that have continued long enough to be reported.
type ClientErrors struct {
	Lasting []ErrorStreak `json:"lasting,omitempty"`
	// Begun has the streaks that have not continued long enough yet. Only the brokers' own health
	// checks receive them.
	Begun []ErrorStreak `json:"begun,omitempty"`
	// Denied has the recent authorization failures that the caller may see; see
	// errorstats.ACLDenial.
	Denied []ErrorStreak `json:"denied,omitempty"`
}

// MaxErrorNameBytes is the length in bytes at which brokers truncate the names in an ErrorStreak.
const MaxErrorNameBytes = 256

// Permission is the permission that a denied request was missing. The ErrorStreak has the name of
// the resource.
type Permission struct {
	Operation    int8   `json:"operation"`
	ResourceType int8   `json:"resource_type"`
	DenyACL      string `json:"deny_acl,omitempty"` // empty if no ACL matched
}

// ErrorStreak describes a series of identical errors; see errorstats.Streak. BeforeLogin indicates
// that they occurred before the client had authenticated.
type ErrorStreak struct {
	Request     string `json:"request"`
	Error       string `json:"error"`
	ByCluster   bool   `json:"by_cluster,omitempty"` // otherwise a client's error, or a configured limit
	BeforeLogin bool   `json:"before_login,omitempty"`
	Handshake   bool   `json:"handshake,omitempty"` // of TLS
	Fencing     bool   `json:"fencing,omitempty"`   // see errorstats.ClientError.IsFencing
	Various     bool   `json:"various,omitempty"`
	Current     bool   `json:"current,omitempty"`
	Count       int64  `json:"count"`
	ForMs       int64  `json:"for_ms"`
	AgoMs       int64  `json:"ago_ms"`

	// Hidden indicates that the fields below are empty, because the caller may not see them.
	Hidden  bool     `json:"hidden,omitempty"`
	Clients []Client `json:"clients,omitempty"`
	Reason  string   `json:"reason,omitempty"`
	Cause   Cause    `json:"cause,omitempty"`
	Topic   string   `json:"topic,omitempty"`
	Group   string   `json:"group,omitempty"`
	TxnID   string   `json:"transactional_id,omitempty"`
	Name    string   `json:"name,omitempty"`
	// Lacks is the missing permission. It is nil for errors other than authorization failures.
	Lacks *Permission `json:"lacks,omitempty"`
}

// RequiresDescribeConfigs reports whether a user needs DescribeConfigs on the cluster to see the
// details. That is the case if no ACL of a topic, group or transactional id covers the reason,
// which may then name users or settings.
func (r ErrorStreak) RequiresDescribeConfigs() bool {
	return r.Topic == "" && r.Group == "" && r.TxnID == ""
}

// ProducerStatsRequest names topics. Those that the caller may not describe are left out of the
// response.
type ProducerStatsRequest struct {
	Topics []string `json:"topics"`
}

// ProducerStatsResponse is the response to DescribeProducerStats.
type ProducerStatsResponse struct {
	Failure
	Producers []ProducerStats `json:"writers"`
	// Partial indicates that the broker has more producers than it can track.
	Partial bool `json:"partial,omitempty"`
	// OwnOnly means that the caller may not see other users, whose clients are omitted.
	OwnOnly bool `json:"own_only,omitempty"`
}

// ProducerStats counts what one client has written to one topic. Its times are ages, so that they
// do not depend on the broker's clock. -1 means never.
type ProducerStats struct {
	Client
	Topic      string  `json:"topic"`
	Records    int64   `json:"records"`
	Bytes      int64   `json:"bytes"`
	RecordRate float64 `json:"records_per_second"`
	ByteRate   float64 `json:"bytes_per_second"`
	WroteAgoMs int64   `json:"wrote_ago_ms"`
	ErrorCount int64   `json:"refusals"`
	ErrorAgoMs int64   `json:"refused_ago_ms"`
	Error      string  `json:"error,omitempty"` // the name of the last error
	// Throttles counts the batches after which a quota has made the client wait. Without any,
	// ThrottledAgoMs means nothing.
	Throttles      int64 `json:"throttles,omitempty"`
	ThrottledAgoMs int64 `json:"throttled_ago_ms,omitempty"`
	// Acks is the setting of the last write: 0, 1, or -1 for all. It is nil if there has been no
	// write.
	Acks *int16 `json:"acks"`
}

// AcksText returns Acks as producers spell the setting, or "unknown".
func (w ProducerStats) AcksText() string {
	switch {
	case w.Acks == nil:
		return "unknown"
	case *w.Acks == -1:
		return "all"
	}
	return strconv.Itoa(int(*w.Acks))
}
