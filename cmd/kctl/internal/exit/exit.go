// Package exit maps errors to exit statuses and to advice for the user.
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

	"github.com/karstlog/karst/ops/fault"
)

// The exit statuses. Scripts depend on them; they never change their meaning.
const (
	OK           = 0
	Failed       = 1
	Usage        = 2
	NotFound     = 3
	Conflict     = 4 // already exists, or changed concurrently
	Denied       = 5
	Timeout      = 6 // too slow or unreachable
	Precondition = 7 // something else has to be done first
	Unhealthy    = 10
	Interrupted  = 130
)

// Error is an error with its exit status and one line of what to do about it.
type Error struct {
	Status int
	Text   string
	Advice string
	Err    error
	// Verdict marks the result of `kctl check`, whose status 2 means critical, and not Usage.
	Verdict bool
}

func (f *Error) Error() string {
	return (&fault.Error{Text: f.Text, Err: f.Err}).Error()
}

func (f *Error) Unwrap() error { return f.Err }

// Is makes an error with the exit status for a refused login match fault.ErrDenied, which package
// ops tests for.
func (f *Error) Is(target error) bool { return f.Status == Denied && target == fault.ErrDenied }

// Usagef is an error in the command line.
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
	if status == Usage && advice == "" && (!ok || !f.Verdict) {
		advice = "add --help for the flags and examples"
	}
	return status, advice
}

// ownStatus returns the status and advice that an error itself carries, if any.
func ownStatus(err error) (status int, advice string) {
	switch f := err.(type) {
	case *Error:
		return f.Status, f.Advice
	case *fault.Error:
		return kindStatuses[f.Kind], f.Advice
	case *fault.Several:
		return Classify(f.First())
	}
	return 0, ""
}

var kindStatuses = map[fault.Kind]int{
	fault.Invalid: Usage, fault.NotFound: NotFound, fault.Conflict: Conflict, fault.Timeout: Timeout,
	fault.Precondition: Precondition,
}

// unwrapFirst is like errors.Unwrap, but also returns the first of joined errors.
func unwrapFirst(err error) error {
	if joined, ok := err.(interface{ Unwrap() []error }); ok && len(joined.Unwrap()) > 0 {
		return joined.Unwrap()[0]
	}
	return errors.Unwrap(err)
}

// StartVoters is the advice for a cluster without a controller.
const StartVoters = "a majority of the voters must run; `kctl cluster health` says which brokers to start"

func ClassifyCause(err error) (status int, advice string) {
	var k *kerr.Error
	var dns *net.DNSError
	var op *net.OpError
	switch {
	case errors.As(err, &k):
		c := Codes[k.Code]
		if c.status == 0 {
			c.status = Failed
		}
		return c.status, c.Advice
	case errors.Is(err, fault.ErrDenied):
		return Denied, ""
	case fault.IsTooLong(err):
		return Usage, ""
	case fault.LacksController(err):
		return Timeout, StartVoters
	case errors.Is(err, context.Canceled):
		return Interrupted, ""
	case errors.Is(err, context.DeadlineExceeded):
		return Timeout, "raise --timeout, or look at the broker's log"
	case errors.Is(err, syscall.EADDRINUSE):
		return Precondition, "another process has that port: `ss -ltnp` names it; --listen, --http-addr, --cluster-addr and " +
			"--gossip-addr choose others"
	case errors.As(err, &dns):
		return Timeout, "the name does not resolve here; check -b, and advertised.listeners of the broker"
	case errors.As(err, &op):
		return Timeout, "check -b and that the broker runs; it may advertise an address that cannot be reached from here"
	}
	return Failed, ""
}

// Code holds kctl's exit status and advice for a Kafka error code.
type Code struct {
	status int
	Advice string
}

// Codes gives the exit status (failed when absent) and advice for Kafka's error codes.
var Codes = map[int16]Code{
	1:   {Failed, "the offset is not in the log any more or not yet; `kctl topic describe TOPIC --partitions` shows start and end"},
	2:   {Failed, "the batch was damaged on the way or on disk; `kctl storage verify --data DIR` checks the files of a stopped broker"},
	3:   {NotFound, "`kctl topic list` shows what exists; `kctl topic create NAME` makes a topic"},
	5:   {Timeout, "the partition has no leader now; `kctl topic describe TOPIC --partitions` shows which"},
	6:   {Timeout, "the leader has changed or cannot serve yet; run the command again, or `kctl cluster health`"},
	7:   {Timeout, "raise --timeout; the change may still happen, so check before repeating it"},
	10:  {Failed, "raise max.message.bytes of the topic, or send smaller records"},
	15:  {Timeout, "the coordinator is not up yet or not served by this broker"},
	16:  {Timeout, "run the command again"},
	17:  {Usage, "choose a topic that is not internal; a name has 1 to 249 of the characters a-z A-Z 0-9 . _ - and differs from others in more than . and _"},
	18:  {Failed, "send smaller batches"},
	19:  {Precondition, "fewer in-sync replicas than min.insync.replicas; bring brokers back or lower it"},
	20:  {Precondition, "fewer in-sync replicas than min.insync.replicas; the record is in the log and may be there twice after a retry"},
	29:  {Denied, "the user lacks an ACL on the topic; an administrator sees why with `kctl acl check USER OPERATION topic:NAME`"},
	30:  {Denied, "the user lacks an ACL on the group; an administrator sees why with `kctl acl check USER read group:NAME`"},
	31:  {Denied, "the user lacks an ACL on the cluster; an administrator sees them with `kctl acl list --cluster`"},
	33:  {Denied, "the broker does not offer this sasl.mechanism"},
	34:  {Denied, "only one side uses SASL; set security.protocol to that of the broker's listener"},
	35:  {Failed, "the broker is too old or too new for this request"},
	36:  {Conflict, "choose another name, or add --if-not-exists"},
	37:  {Usage, "partitions can only be added: give a number larger than now"},
	38:  {Usage, "the replication factor is at least 1 and at most the number of live brokers"},
	39:  {Usage, "an assignment names for each partition, from 0 on, different brokers that exist"},
	40:  {Usage, "`kctl explain config NAME` says what a setting accepts"},
	41:  {Timeout, "the controller moved; run the command again"},
	42:  {Usage, ""},
	44:  {Failed, "if the error names no rule, `kctl topic describe TOPIC` shows whether a mirror keeps the topic read-only"},
	45:  {Failed, "producers with gaps in their sequence cannot continue; start a new producer"},
	48:  {Precondition, ""},
	53:  {Denied, "the user lacks an ACL on the transactional id; an administrator sees why with `kctl acl check USER write txn-id:ID`"},
	54:  {Precondition, "ACLs need authorizer.class.name in the settings of every broker"},
	56:  {Failed, "the broker's disk is full, stalled or broken; `kctl doctor` names it"},
	58:  {Denied, "check the user name, the password and sasl.mechanism; the broker's audit log names the cause"},
	60:  {Conflict, "wait until the running reassignment is done"},
	61:  {Precondition, "set the same delegation.token.secret.key on every broker"},
	62:  {NotFound, "`kctl token list` shows the tokens"},
	63:  {Denied, "only the owner and the renewers may change a token"},
	64:  {Denied, "log in with a password, a client certificate or an OAuth token without groups, not a delegation token"},
	65:  {Denied, "a token for another user needs `kctl acl create --allow USER --op create-tokens --token-owner OWNER`"},
	66:  {Precondition, "create a new token"},
	67:  {Usage, "write principals as User:NAME"},
	68:  {Precondition, "stop the members of the group first"},
	69:  {NotFound, ""},
	72:  {Failed, "the leader has no such listener; check advertised.listeners"},
	73:  {Failed, "the topic may not be deleted (delete.topic.enable)"},
	84:  {Precondition, "the preferred leader is unavailable"},
	85:  {NotFound, ""},
	86:  {Precondition, "a consumer is still subscribed to the topic"},
	87:  {Usage, invalidRecordAdvice},
	89:  {Timeout, "too many changes at once; try again later"},
	91:  {NotFound, ""},
	93:  {Usage, ""},
	100: {NotFound, "the topic was deleted, and perhaps recreated under the same name"},
	105: {NotFound, "`kctl txn list` shows the transactional ids"},
	117: {Usage, ""},
}

// Outcome returns the status to print for a change, given the error with which the broker has
// answered.
func Outcome(err error, success string) string {
	if err != nil {
		return "failed"
	}
	return success
}

// Changes is the status of a dry run that found something to do, with --detailed-exitcode.
const Changes = 11

// ErrorsNamed finds Kafka's errors by name or number. If no words are given, it returns all errors.
func ErrorsNamed(words []string) []*kerr.Error {
	var found []*kerr.Error
	for code := int16(-1); code < LastErrorCode; code++ {
		if e := kerr.TypedErrorForCode(code); e != nil && e.Code == code && (len(words) == 0 || wantsError(words, e)) {
			found = append(found, e)
		}
	}
	return found
}

// LastErrorCode is the upper bound for loops over all of Kafka's error codes, which are consecutive
// numbers.
const LastErrorCode = 200

func wantsError(words []string, e *kerr.Error) bool {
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
		{Usage, "the command line or a value in it is wrong"},
		{NotFound, "not found"},
		{Conflict, "exists already"},
		{Denied, "not authorised"},
		{Timeout, "timeout, or nobody to reach"},
		{Precondition, "something else has to be done first"},
		{Unhealthy, "a check has found a fault"},
		{Changes, "a dry run with --detailed-exitcode has found something to do"},
		{Interrupted, "interrupted"},
	}
}

// IsDenied reports whether err is a refused login or a missing permission.
func IsDenied(err error) bool {
	status, _ := Classify(err)
	return status == Denied
}

// IsNotFound reports whether err says that a name does not exist.
func IsNotFound(err error) bool {
	status, _ := Classify(err)
	return status == NotFound
}

const invalidRecordAdvice = "the records break a rule of the topic: no valid schema (--value-schema), " +
	"a null key in a compacted topic, a bad header, a timestamp, a size above max.decompressed.message.bytes"
