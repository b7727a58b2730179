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

// responseCode returns the code with which a response reports err, and keeps err as its reason.
func responseCode(c *protocol.Call, err error) int16 { return topicResponseCode(c, "", err) }

// topicResponseCode is refuse for an error that concerns one of the request's topics.
func topicResponseCode(c *protocol.Call, topic string, err error) int16 {
	return c.ExplainError(topic, codeOf(err), err)
}

// ErrorRecorder enters the errors of Kafka responses into a ledger.
type ErrorRecorder struct {
	ErrorStats *errorstats.Counters
	Image      func() *metadata.Image
}

// TopicName implements protocol.ServerOptions.TopicName.
func (h ErrorRecorder) TopicName(id uuid.UUID) string {
	name, _ := topicNameByID(h.Image(), id) // an unknown id has none
	return name
}

// Record implements protocol.ServerOptions.OnErrors.
func (h ErrorRecorder) Record(c *protocol.Call, found []protocol.ResponseError) {
	if c.Identity().Principal == HealthCheckPrincipal {
		return
	}
	request, waited := cmp.Or(permissions[c.Key()].name, kmsg.NameForKey(c.Key())), time.Since(c.Received())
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
			r.Class = errorstats.Expected
		}
		if t, ok := h.Image().Topic(f.Topic); ok && c.Key() == kmsg.Produce.Int16() {
			r.WritesTo = t.ID
		}
		h.ErrorStats.Add(r)
	}
}

func errorName(code int16) string {
	if code == protocol.CodeClosed {
		return errorstats.BadRequest
	}
	return errorstats.KafkaError(code)
}

func reasonOf(f protocol.ResponseError) string {
	if late, ok := errors.AsType[*batch.TimestampError](f.Err); ok && len(late.Records) > 0 {
		f.Reason = late.Records[0].Message
	}
	return validation.RedactRecord(cmp.Or(f.Reason, kerr.TypedErrorForCode(f.Code).Description))
}

// minClusterTimeout is the least that a client must wait before a timeout is the cluster's failure.
const minClusterTimeout = 2 * time.Second

// effectiveCode returns the code by which a refusal is judged. The code that is sent is chosen for what
// clients do with it, and may blame the wrong side.
func (h ErrorRecorder) effectiveCode(c *protocol.Call, f protocol.ResponseError, waited time.Duration) int16 {
	switch err := f.Err; {
	case c.Ctx().Err() != nil && waited < minClusterTimeout && errorstats.ClassOf("", errorName(f.Code)).IsClusterFault():
		return codeNotAttempted // the client has hung up
	case errors.Is(err, errLeaderUnknown):
		return codeLeaderNotAvailable
	case f.Code == protocol.CodeClosed:
		return f.Code
	case c.Key() == kmsg.InitProducerID.Int16() && errors.As(err, new(*metadata.PreconditionError)):
		return codeUnknown // the handler has validated the request, so a fixed limit is reached
	case f.Code == codeNoCoordinator && h.coordinatorTopicMissing(kmsg.Key(c.Key())):
		return codeNotCoordinator
	case errors.Is(err, txn.ErrBusy), errors.Is(err, errVerifyLater), errors.As(err, new(*producer.OpenTxnError)):
		return codeConcurrentTxns
	case errors.As(err, new(*batch.TooLargeError)): // also for the members that wait for such a write
		return codeMessageTooLarge
	case errors.Is(err, share.ErrNoState): // a new group's state follows in a moment
		return codeFencedStateEpoch
	case errors.Is(err, errNoTopicName),
		errors.As(err, new(*controller.ConfigOperationError)),
		f.Code == codeRequestTimedOut && waited < minClusterTimeout && hasOwnTimeout(c.Key()),
		isKctlRequest(c.Key()): // these fail for whatever their caller names, such as a mirror's source
		return codeInvalidRequest
	case err != nil:
		return codeOf(err)
	}
	return f.Code
}

// coordinatorTopicMissing reports whether a request is for a coordinator of groups that does not exist
// yet. Its client has skipped FindCoordinator, which creates the coordinator's topic.
func (h ErrorRecorder) coordinatorTopicMissing(key kmsg.Key) bool {
	topic := metadata.OffsetsTopic
	if key >= kmsg.InitializeShareGroupState && key <= kmsg.ReadShareGroupStateSummary || key == kmsg.ShareFetch {
		topic = store.Topic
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

// isToolProbe reports whether one of Karst's tools may have sent a request only to learn whether it
// is refused. These tools tell their users of the refusals that matter.
func isToolProbe(c *protocol.Call, request string) bool {
	switch info := c.Conn(); {
	case !isKctlClient(c):
		return false
	case info.ClientVersion == "console" || info.ClientVersion == "mirror":
		return true
	}
	return errorstats.IsAdminQuery(request) || isKctlRequest(c.Key())
}
