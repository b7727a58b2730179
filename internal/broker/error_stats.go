package broker

import (
	"cmp"
	"errors"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/internal/group/share/store"
	"github.com/karstlog/karst/internal/schema/registry/validation"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/protocol/errorstats"
	"github.com/karstlog/karst/storage/producer"
	"github.com/karstlog/karst/txn"
)

// responseCode returns the Kafka error code for err, and attaches err to the call as the reason for
// that code. It returns 0 if err is nil.
func responseCode(c *protocol.Call, err error) int16 { return topicResponseCode(c, "", err) }

// topicResponseCode is responseCode for an error that concerns one of the request's topics.
func topicResponseCode(c *protocol.Call, topic string, err error) int16 {
	return c.RecordErrorReason(topic, codeOf(err), err)
}

// ErrorRecorder classifies the errors in Kafka responses and adds them to the error statistics,
// which the health checks read.
type ErrorRecorder struct {
	ErrorStats *errorstats.Counters
	Image      func() *metadata.Image
}

// TopicName implements protocol.ServerOptions.TopicName.
func (h ErrorRecorder) TopicName(id uuid.UUID) string {
	name, _ := topicNameByID(h.Image(), id) // an unknown id has no name
	return name
}

// Record adds the errors of one response to the statistics. It is the protocol.Server's callback
// for responses with errors.
func (h ErrorRecorder) Record(c *protocol.Call, found []protocol.ResponseError) {
	if c.Identity().Principal == HealthCheckPrincipal {
		return
	}
	request, waited := cmp.Or(permissions[c.Key()].name, kmsg.NameForKey(c.Key())), time.Since(c.ReceivedAt())
	for _, f := range found {
		r := errorstats.ClientError{
			Caller: c.Caller(), Request: request, Error: errorName(f.Code), Reason: reasonOf(f), Waited: waited,
			Topic: f.Topic, Partition: f.Partition, Group: f.Group, TxnID: f.TxnID, Name: f.Name,
			BatchTooLarge: errors.As(f.Err, new(*batch.TooLargeError)),
		}
		if denied, ok := errors.AsType[*deniedError](f.Err); ok && denied.concerns(f) {
			r.MissingPermission = denied.missing
		}
		r.Class = errorstats.ClassOf(request, errorName(h.effectiveCode(c, f, waited)))
		if !r.Class.IsClusterFault() && isToolProbe(c, request) {
			r.Class = errorstats.ClassExpected
		}
		if t, ok := h.Image().Topic(f.Topic); ok && c.Key() == kmsg.Produce.Int16() {
			r.WritesTo = t.ID
		}
		h.ErrorStats.Add(r)
	}
}

func errorName(code int16) string {
	if code == protocol.CodeConnectionClosed {
		return errorstats.NameBadRequest
	}
	return errorstats.KafkaErrorName(code)
}

func reasonOf(f protocol.ResponseError) string {
	if late, ok := errors.AsType[*batch.TimestampError](f.Err); ok && len(late.Records) > 0 {
		f.Reason = late.Records[0].Message
	}
	return validation.RedactRecordFromError(cmp.Or(f.Reason, kerr.TypedErrorForCode(f.Code).Description))
}

// minClusterTimeout is how long a client must have waited for a timeout to count as a failure of
// the cluster.
const minClusterTimeout = 2 * time.Second

// effectiveCode returns the code by which an error is classified. The code in the response is
// chosen for how clients react to it, and may wrongly attribute the failure to the cluster or to
// the client.
func (h ErrorRecorder) effectiveCode(c *protocol.Call, f protocol.ResponseError, waited time.Duration) int16 {
	switch err := f.Err; {
	case c.Ctx().Err() != nil && waited < minClusterTimeout && errorstats.ClassOf("", errorName(f.Code)).IsClusterFault():
		return codeNotAttempted // the client has disconnected
	case errors.Is(err, errLeaderUnknown):
		return codeLeaderNotAvailable
	case f.Code == protocol.CodeConnectionClosed:
		return f.Code
	case c.Key() == kmsg.InitProducerID.Int16() && errors.As(err, new(*metadata.PreconditionError)):
		return codeUnknown // the request was valid, so a fixed limit was reached
	case f.Code == codeNoCoordinator && h.coordinatorTopicMissing(kmsg.Key(c.Key())):
		return codeNotCoordinator
	case errors.Is(err, txn.ErrConcurrentTransactions), errors.Is(err, errVerifyLater), errors.As(err, new(*producer.OpenTxnError)):
		return codeConcurrentTxns
	case errors.As(err, new(*batch.TooLargeError)): // also for the members that wait for such a write
		return codeMessageTooLarge
	case errors.Is(err, share.ErrNoState): // a new group's state is initialized shortly
		return codeFencedStateEpoch
	case errors.Is(err, errNoTopicName),
		errors.As(err, new(*controller.ConfigOperationError)),
		f.Code == codeRequestTimedOut && waited < minClusterTimeout && hasOwnTimeout(c.Key()),
		isKctlRequest(c.Key()): // these can fail on the caller's input, such as a mirror's source
		return codeInvalidRequest
	case err != nil:
		return codeOf(err)
	}
	return f.Code
}

// coordinatorTopicMissing reports whether a request is for a group or share coordinator whose
// internal topic does not exist yet. The client has then skipped FindCoordinator, which creates
// that topic.
func (h ErrorRecorder) coordinatorTopicMissing(key kmsg.Key) bool {
	topic := metadata.OffsetsTopic
	if key >= kmsg.InitializeShareGroupState && key <= kmsg.ReadShareGroupStateSummary || key == kmsg.ShareFetch {
		topic = store.ShareStateTopic
	} else if _, ofGroup := permissions[key.Int16()].needs[acl.Group]; !ofGroup || key == kmsg.FindCoordinator {
		return false
	}
	_, exists := h.Image().Topic(topic)
	return !exists
}

func hasOwnTimeout(key int16) bool {
	_, ok := kmsg.RequestForKey(key).(kmsg.TimeoutRequest)
	return ok
}

func isKctlRequest(key int16) bool { return strings.HasPrefix(permissions[key].name, "Karst") }

// isToolProbe reports whether one of Karst's tools may have sent a request only to find out whether
// it is rejected. These tools report the relevant errors to their users themselves.
func isToolProbe(c *protocol.Call, request string) bool {
	switch info := c.Conn(); {
	case !isKctlClient(c):
		return false
	case info.ClientVersion == "console" || info.ClientVersion == "mirror":
		return true
	}
	return errorstats.IsAdminQuery(request) || isKctlRequest(c.Key())
}
