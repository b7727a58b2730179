// Package exit defines kctl's exit statuses, and maps errors to a status and to advice for the
// user. A command can return an [Error] that has both. For other errors, [Classify] derives them
// from the operation's error kind, the Kafka error code or the network failure.
package exit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"syscall"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/internal/ops/operr"
)

// The exit statuses. Scripts depend on them; they never change their meaning.
const (
	OK                 = 0
	Failed             = 1
	Usage              = 2
	NotFound           = 3
	Conflict           = 4 // already exists, or changed concurrently
	Denied             = 5
	Timeout            = 6 // too slow or unreachable
	PreconditionFailed = 7 // something else has to be done first
	Unhealthy          = 10
	Interrupted        = 130
)

// Error is an error with an exit status and one line of advice for the user.
type Error struct {
	Status int
	Text   string
	Advice string
	Err    error
	// CheckResult marks the result of `kctl check`, whose status 2 means critical, and not Usage.
	CheckResult bool
	// Printed means that the error is already on stdout, so only its advice goes to stderr.
	Printed bool
}

func (f *Error) Error() string {
	return (&operr.Error{Text: f.Text, Err: f.Err}).Error()
}

func (f *Error) Unwrap() error { return f.Err }

// Is makes an error with the status Denied match operr.ErrDenied, which package ops tests for.
func (f *Error) Is(target error) bool { return f.Status == Denied && target == operr.ErrDenied }

// Usagef returns an error with the status Usage, for an invalid command line.
func Usagef(format string, args ...any) error {
	return &Error{Status: Usage, Text: fmt.Sprintf(format, args...)}
}

// Classify returns an error's exit status and advice. It tries the outermost Error that has them, then Kafka's error code, then the kind
// of network failure.
func Classify(err error) (status int, advice string) {
	for e := err; e != nil; e = unwrapFirst(e) {
		s, a := ownStatus(e)
		status, advice = cmp.Or(status, s), cmp.Or(advice, a)
	}
	s, a := ClassifyCause(err)
	if status == 0 {
		status = s
	}
	if advice == "" {
		advice = a
	}
	f, ok := errors.AsType[*Error](err)
	if status == Usage && advice == "" && (!ok || !f.CheckResult) {
		advice = "add --help to see the flags and examples"
	}
	return status, advice
}

// ownStatus returns the status and advice that an error itself carries, if any.
func ownStatus(err error) (status int, advice string) {
	switch f := err.(type) {
	case *Error:
		return f.Status, f.Advice
	case *operr.Error:
		return kindStatuses[f.Kind], f.Advice
	case *operr.MultiError:
		return Classify(f.First())
	}
	return 0, ""
}

var kindStatuses = map[operr.Kind]int{
	operr.KindInvalid: Usage, operr.KindNotFound: NotFound, operr.KindConflict: Conflict, operr.KindTimeout: Timeout,
	operr.KindPrecondition: PreconditionFailed,
}

// unwrapFirst is like errors.Unwrap, but also returns the first of joined errors.
func unwrapFirst(err error) error {
	if joined, ok := err.(interface{ Unwrap() []error }); ok && len(joined.Unwrap()) > 0 {
		return joined.Unwrap()[0]
	}
	return errors.Unwrap(err)
}

// NoControllerAdvice is the advice for a cluster without a controller.
const NoControllerAdvice = "run `kctl cluster health` to see which brokers to start; a majority of the voters must be running"

func ClassifyCause(err error) (status int, advice string) {
	var k *kerr.Error
	var dns *net.DNSError
	var op *net.OpError
	switch {
	case errors.As(err, &k):
		c := KafkaErrorInfos[k.Code]
		if c.status == 0 {
			c.status = Failed
		}
		return c.status, c.Advice
	case errors.Is(err, operr.ErrDenied):
		return Denied, ""
	case operr.IsStringTooLong(err):
		return Usage, ""
	case operr.IsNoController(err):
		return Timeout, NoControllerAdvice
	case errors.Is(err, context.Canceled):
		return Interrupted, ""
	case errors.Is(err, context.DeadlineExceeded):
		return Timeout, "increase --timeout, or check the broker log"
	case errors.Is(err, syscall.EADDRINUSE):
		return PreconditionFailed, "another process is using the port; find it with `ss -ltnp`, or choose other ports with " +
			"--listen, --http-addr, --cluster-addr and --gossip-addr"
	case errors.As(err, &dns):
		return Timeout, "the host name cannot be resolved from this machine; check -b and the broker's advertised.listeners"
	case errors.As(err, &op) && op.Op == "listen" && errors.Is(err, syscall.EADDRNOTAVAIL):
		return Timeout, "the listen address is not assigned to this machine; check the broker's listen addresses, " +
			"and make sure that you are not using the configuration of another host"
	case errors.As(err, &op):
		return Timeout, "check -b (the bootstrap address), and make sure that the broker is running and that its " +
			"advertised address is reachable from this machine"
	}
	return Failed, ""
}

// KafkaErrorInfo holds kctl's exit status and advice for a Kafka error code.
type KafkaErrorInfo struct {
	status int
	Advice string
}

// KafkaErrorInfos gives the exit status (failed when absent) and advice for Kafka's error codes.
var KafkaErrorInfos = map[int16]KafkaErrorInfo{
	1: {Failed, "the offset has been deleted or does not exist yet; run `kctl topic describe TOPIC --partitions` " +
		"to see the start and end offsets"},
	2: {Failed, "the batch was corrupted in transit or on disk; run `kctl storage verify --data DIR` to check the " +
		"files of a stopped broker"},
	3: {NotFound, "list the topics with `kctl topic list`, restore a deleted one with `kctl topic undelete NAME`, or " +
		"create one with `kctl topic create NAME`"},
	5:  {Timeout, "a partition currently has no leader; run `kctl topic describe TOPIC --partitions` to see which one"},
	6:  {Timeout, "the leader has changed or is not ready yet; run the command again, or check `kctl cluster health`"},
	7:  {Timeout, "increase --timeout; the change may still be applied, so check before you retry"},
	10: {Failed, "increase the topic's max.message.bytes, or send smaller records"},
	15: {Timeout, "run the command again; if the error persists, check `kctl cluster health`"},
	16: {Timeout, "run the command again"},
	17: {Usage, "the topic is internal, or its name is invalid; a name must consist of 1 to 249 ASCII letters, " +
		"digits, '.', '_' or '-', and must not differ from an existing name only by '.' versus '_'"},
	18: {Failed, "send smaller batches"},
	19: {PreconditionFailed, "there are fewer in-sync replicas than min.insync.replicas; bring the missing brokers back " +
		"online, or lower min.insync.replicas"},
	20: {PreconditionFailed, "bring the missing brokers back online, or lower min.insync.replicas; the record was " +
		"written to the log, so a retry may duplicate it"},
	29: {Denied, "the user is not authorized for this topic; an administrator can find out why with `kctl acl check " +
		"USER OPERATION topic:NAME`"},
	30: {Denied, "the user is not authorized for this group; an administrator can find out why with `kctl acl check " +
		"USER read group:NAME`"},
	31: {Denied, "the user is missing a cluster ACL; an administrator can list the cluster ACLs with `kctl acl list " +
		"--cluster`"},
	33: {Denied, "set sasl.mechanism to a mechanism that is enabled on the broker (sasl.enabled.mechanisms)"},
	34: {Denied, "only one side of the connection uses SASL; set security.protocol to match the broker's listener"},
	35: {Failed, "upgrade the broker or kctl, whichever is older"},
	36: {Conflict, "choose another name, or add --if-not-exists"},
	37: {Usage, "partitions can only be added; specify a number greater than the current partition count"},
	38: {Usage, "specify a replication factor between 1 and the number of live brokers"},
	39: {Usage, "assign distinct, existing brokers to each partition, starting with partition 0"},
	40: {Usage, "run `kctl explain config NAME` to see the valid values for a setting"},
	41: {Timeout, "the controller has changed; run the command again"},
	42: {Usage, ""},
	44: {Failed, "if the error gives no specific cause, run `kctl topic describe TOPIC` to check whether the " +
		"topic is a read-only mirror topic, or ask an administrator whether karst.topic.protected lists it"},
	45: {Failed, "a producer cannot continue after a gap in its sequence numbers; start a new producer"},
	48: {PreconditionFailed, ""},
	53: {Denied, "the user is not authorized for this transactional id; an administrator can find out why with " +
		"`kctl acl check USER write txn-id:ID`"},
	54: {PreconditionFailed, "to use ACLs, set authorizer.class.name on every broker"},
	56: {Failed, "the broker's disk is full, has stalled or has failed; run `kctl doctor` for details"},
	58: {Denied, "check the user name, the password and sasl.mechanism; the broker's audit log shows the cause"},
	60: {Conflict, "wait for the current reassignment to complete"},
	61: {PreconditionFailed, "set the same delegation.token.secret.key on every broker"},
	62: {NotFound, "run `kctl token list` to list the tokens"},
	63: {Denied, "authenticate as the token's owner or as one of its renewers"},
	64: {Denied, "to manage delegation tokens, authenticate with a password or a client certificate; OAuth " +
		"authentication is also accepted unless the broker has karst.sasl.oauthbearer.groups.claim.name set"},
	65: {Denied, "to create a token for another user, grant the permission with `kctl acl create --allow USER --op " +
		"create-tokens --token-owner OWNER`"},
	66: {PreconditionFailed, "create a new token"},
	67: {Usage, "specify principals as User:NAME"},
	68: {PreconditionFailed, "stop the group's members first"},
	69: {NotFound, ""},
	72: {Failed, "the partition leader has no listener with the same name as the listener that this client " +
		"connected to; check advertised.listeners"},
	73:  {Failed, "set delete.topic.enable=true on the brokers"},
	80:  {Failed, "start the preferred leader's broker, or try again when its replica has caught up"},
	84:  {PreconditionFailed, ""},
	85:  {NotFound, ""},
	86:  {PreconditionFailed, "first stop the group's consumers that are subscribed to the topic"},
	87:  {Usage, invalidRecordAdvice},
	89:  {Timeout, "wait, and run the command again; the quota limits the rate of topic changes"},
	91:  {NotFound, ""},
	93:  {Usage, ""},
	100: {NotFound, "run the command again; the topic was deleted, and may have been recreated with the same name"},
	105: {NotFound, "run `kctl txn list` to list the transactional ids"},
	117: {Usage, ""},
}

// ChangeStatus returns the status to print for a change, given the error in the broker's response.
func ChangeStatus(err error, success string) string {
	if err != nil {
		return "failed"
	}
	return success
}

// ChangesPending is the exit status of a dry run with --detailed-exitcode that found changes to
// make.
const ChangesPending = 11

// LookupKafkaErrors finds Kafka's errors by name or number. If no words are given, it returns all
// errors.
func LookupKafkaErrors(words []string) []*kerr.Error {
	var found []*kerr.Error
	for code := int16(-1); code < MaxKafkaErrorCode; code++ {
		if e := kerr.TypedErrorForCode(code); e != nil && e.Code == code && (len(words) == 0 || matchesError(words, e)) {
			found = append(found, e)
		}
	}
	return found
}

// MaxKafkaErrorCode is the upper bound for loops over all of Kafka's error codes, which are
// consecutive numbers.
const MaxKafkaErrorCode = 200

func matchesError(words []string, e *kerr.Error) bool {
	for _, w := range words {
		if n, err := strconv.ParseInt(w, 10, 16); err == nil && int16(n) == e.Code || strings.EqualFold(w, e.Message) {
			return true
		}
	}
	return false
}

// Statuses describes the exit statuses.
func Statuses() []struct {
	Status  int
	Meaning string
} {
	return []struct {
		Status  int
		Meaning string
	}{
		{OK, "done"},
		{Failed, "failed"},
		{Usage, "invalid command line or value"},
		{NotFound, "not found"},
		{Conflict, "already exists"},
		{Denied, "not authorized"},
		{Timeout, "timed out, or the cluster is unreachable"},
		{PreconditionFailed, "a precondition is not met"},
		{Unhealthy, "a check found a problem"},
		{ChangesPending, "a dry run with --detailed-exitcode found changes to make"},
		{Interrupted, "interrupted"},
	}
}

// IsDenied reports whether err is an authentication or authorization failure.
func IsDenied(err error) bool {
	status, _ := Classify(err)
	return status == Denied
}

// IsNotFound reports whether err indicates that a resource does not exist.
func IsNotFound(err error) bool {
	status, _ := Classify(err)
	return status == NotFound
}

const invalidRecordAdvice = "the records failed the topic's validation; check for a missing or invalid schema " +
	"(--value-schema), a null key in a compacted topic, an invalid header or timestamp, or a size above " +
	"max.decompressed.message.bytes"
