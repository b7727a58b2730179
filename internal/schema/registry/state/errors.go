package state

import (
	"errors"
	"fmt"

	"github.com/karstlog/karst/internal/schema"
)

// The error codes of Confluent's API. The first three digits are the HTTP status.
const (
	CodeBadRequest        = 400
	CodeNoRoute           = 404
	CodeNoMethod          = 405
	CodeDenied            = 40301
	CodeNoSubject         = 40401
	CodeNoVersion         = 40402
	CodeNoSchema          = 40403
	CodeSubjectDeleted    = 40404
	CodeSubjectNotDeleted = 40405
	CodeVersionDeleted    = 40406
	CodeVersionNotDeleted = 40407
	CodeNoConfig          = 40408
	CodeNoMode            = 40409
	CodeIncompatible      = 40901
	CodeInvalidSchema     = 42201
	CodeInvalidVersion    = 42202
	CodeInvalidConfig     = 42203
	CodeInvalidMode       = 42204
	CodeNotPermitted      = 42205
	CodeReferenced        = 42206
	CodeInvalidSubject    = 42208
	CodeTooLarge          = 42209
	CodeInternal          = 50001
	CodeNoLeader          = 50003
)

// Error is an error response of the API.
type Error struct {
	Code    int    `json:"error_code"`
	Message string `json:"message"`
	// Denied is the permission that the user is missing, for the audit log. It is set only with
	// CodeDenied.
	Denied *Permission `json:"-"`
	// Busy indicates that the call was rejected because no memory was available.
	Busy bool `json:"-"`
}

// Errorf returns an *Error.
func Errorf(code int, format string, args ...any) error {
	return &Error{Code: code, Message: fmt.Sprintf(format, args...)}
}

func (e *Error) Error() string { return e.Message }

// Status returns the HTTP status.
func (e *Error) Status() int {
	status := e.Code
	for status > 999 {
		status /= 10
	}
	return status
}

// AsError returns the *Error in err, or else one with CodeInternal. err is not nil.
func AsError(err error) *Error {
	if e, ok := errors.AsType[*Error](err); ok {
		return e
	}
	return &Error{Code: CodeInternal, Message: err.Error()}
}

func noSubject(subject string) error {
	return Errorf(CodeNoSubject, "Subject '%s' not found.", subject)
}

func noVersion(subject string, version int32) error {
	return Errorf(CodeNoVersion, "Version %d not found in subject '%s'.", version, subject)
}

// invalidSchemaError wraps a parser's error in an *Error with the matching code.
func invalidSchemaError(err error) error {
	if errors.Is(err, schema.ErrTooLarge) {
		return Errorf(CodeTooLarge, "Invalid schema: %v", err)
	}
	return Errorf(CodeInvalidSchema, "Invalid schema: %v", err)
}

// NewTopicNotOwnedError returns the error for a change while Karst does not own the registry's
// topic.
func NewTopicNotOwnedError(topic string) error {
	return Errorf(CodeNotPermitted, "Topic %s belongs to another registry or to a mirror, so it is read-only for "+
		"Karst. After that registry or mirror has stopped, run `kctl schema adopt` to enable writes.", topic)
}

// NewBusyError returns the error for a call that could not reserve memory in time.
func NewBusyError() error {
	return &Error{
		Code: CodeNoLeader, Busy: true, Message: "The registry is busy with other large requests; try again later",
	}
}
