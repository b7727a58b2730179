// Package operr classifies and formats the errors of operations. An Error has a Kind, which kctl
// maps to an exit status and the console to an HTTP status, so the operations need to know neither.
//
// FromCode converts the error code of a Kafka response, Wrap adds a subject to an error, and Join
// and ForEachJoinErrors combine the errors of several items. Text formats an error for the user.
package operr

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
)

// Kind classifies an error. With the zero value, the wrapped error determines the kind.
type Kind int8

// The kinds of errors.
const (
	KindInvalid      Kind = iota + 1 // the input is wrong
	KindNotFound                     // what the input names does not exist
	KindConflict                     // somebody else changed it meanwhile
	KindTimeout                      // too slow or unreachable
	KindPrecondition                 // something else has to be done first
)

// Error is an error with a Kind. Advice is a one-line suggestion for a user of kctl, and may be
// empty.
type Error struct {
	Kind   Kind
	Text   string
	Advice string
	Err    error
}

func (f *Error) Error() string {
	switch {
	case f.Err == nil:
		return f.Text
	case f.Text == "":
		return f.Err.Error()
	}
	return f.Text + ": " + f.Err.Error()
}

func (f *Error) Unwrap() error { return f.Err }

// Invalidf returns an error of the kind KindInvalid.
func Invalidf(format string, args ...any) error {
	return &Error{Kind: KindInvalid, Text: fmt.Sprintf(format, args...)}
}

// Wrap prefixes an error with its subject, keeping its kind and advice. It returns nil for nil.
func Wrap(thing string, err error) error {
	if err == nil {
		return nil
	}
	return &Error{Text: thing, Err: err}
}

// noControllerText is the text of an error whose type franz-go does not export.
const noControllerText = "broker replied that the controller broker is not available"

// IsNoController reports whether a request was not sent because no broker knew a controller.
func IsNoController(err error) bool {
	return err != nil && strings.Contains(err.Error(), noControllerText)
}

// Text formats an error for the user, with the name and number of its Kafka error code:
// UNKNOWN_TOPIC_OR_PARTITION (3).
func Text(err error) string {
	text := ReplaceLibraryPhrases(err.Error())
	k, ok := errors.AsType[*kerr.Error](err)
	if !ok {
		return text
	}
	named := fmt.Sprintf("%s (%d)", k.Message, k.Code)
	if strings.Contains(text, named) {
		return text
	}
	return strings.Replace(text, k.Message, named, 1)
}

// BrokerError is an error code with the broker's message.
type BrokerError struct {
	code    *kerr.Error
	Message string
}

func (b *BrokerError) Error() string { return b.code.Message + ": " + b.Message }

func (b *BrokerError) Unwrap() error { return b.code }

// FromCode returns the error for a response's error code and message, or nil for code 0.
func FromCode(code int16, message *string) error {
	if message == nil {
		return kerr.ErrorForCode(code)
	}
	return WithMessage(kerr.ErrorForCode(code), *message)
}

// WithMessage adds the broker's message to an error that has a Kafka code.
func WithMessage(err error, message string) error {
	if k, ok := errors.AsType[*kerr.Error](err); ok && message != "" {
		return &BrokerError{k, message}
	}
	return err
}

// ErrMissingFromResponse is the outcome of an item that is missing from a response.
var ErrMissingFromResponse = errors.New("the broker's response has no result for this item")

// ItemError returns the outcome for one item of a request, such as a topic. An item that is missing from
// the response has failed, with the error of the whole request if there is one.
func ItemError(found bool, own, request error) error {
	if found {
		return own
	}
	if request == nil {
		return ErrMissingFromResponse
	}
	return requestError{request}
}

// requestError is the failure of a whole request as the outcome of one of its items.
type requestError struct{ error }

func (e requestError) Unwrap() error { return e.error }

// mergeRequestErrors merges the errors of items that belong to the same failed request into one
// error, which counts the others.
func mergeRequestErrors(errs MultiError) (out MultiError) {
	type folded struct {
		*Error
		more int
	}
	byCause := map[string]*folded{}
	for _, err := range errs {
		about, named := err.(*Error)
		cause, shared := errors.AsType[requestError](err)
		switch {
		case !shared || !named:
			out = append(out, err)
		case byCause[cause.Error()] != nil:
			byCause[cause.Error()].more++
		default:
			first := new(*about)
			out, byCause[cause.Error()] = append(out, first), &folded{Error: first}
		}
	}
	for _, f := range byCause {
		if f.more > 0 {
			f.Text += fmt.Sprintf(" and %d more", f.more)
		}
	}
	return out
}

// MultiError holds two or more independent errors, of which the first determines the kind. It does
// not unwrap, so that a caller who tolerates one cause does not overlook the others.
type MultiError []error

func (s *MultiError) Error() string {
	var texts []string
	for _, err := range *s {
		texts = append(texts, Text(err))
	}
	return fmt.Sprintf("%d errors:\n  %s", len(*s), strings.Join(texts, "\n  "))
}

// First is the error that decides the kind.
func (s *MultiError) First() error { return (*s)[0] }

// Join combines the errors that are not nil.
func Join(errs ...error) error { return ForEachJoinErrors(errs, func(err error) error { return err }) }

// ForEachJoinErrors calls do for every element and combines the errors, so that one failure, such
// as a missing topic, does not hide the others. The failure of a whole request (see ItemError) is
// reported once.
func ForEachJoinErrors[T any](things []T, do func(T) error) error {
	var errs MultiError
	for _, t := range things {
		if err := do(t); err != nil {
			errs = append(errs, err)
		}
	}
	if errs = mergeRequestErrors(errs); len(errs) < 2 {
		return errors.Join(errs...)
	}
	return &errs
}

// ErrDenied matches an authentication or authorization failure that has no Kafka error code, such
// as one from an OAuth issuer.
var ErrDenied = errors.New("denied")

// IsDenied reports whether err is an authentication failure or a missing permission.
func IsDenied(err error) bool {
	k, ok := errors.AsType[*kerr.Error](err)
	denials := []*kerr.Error{
		kerr.TopicAuthorizationFailed, kerr.GroupAuthorizationFailed, kerr.ClusterAuthorizationFailed,
		kerr.TransactionalIDAuthorizationFailed, kerr.DelegationTokenAuthorizationFailed,
		kerr.UnsupportedSaslMechanism, kerr.IllegalSaslState, kerr.SaslAuthenticationFailed,
		kerr.DelegationTokenOwnerMismatch, kerr.DelegationTokenRequestNotAllowed,
	}
	return ok && slices.Contains(denials, k) || errors.Is(err, ErrDenied)
}
