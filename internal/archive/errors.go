package archive

import "fmt"

// NotFoundError means that a request refers to something that does not exist: a backup, a topic in
// a backup, or a restore. Reason is the whole message.
type NotFoundError struct{ Reason string }

func (e *NotFoundError) Error() string { return e.Reason }

// RejectedError means that a well-formed request was rejected because of the state of the cluster
// or its store. Reason is the whole message, and includes what to do.
type RejectedError struct{ Reason string }

func (e *RejectedError) Error() string { return e.Reason }

// NotFoundf returns a *NotFoundError.
func NotFoundf(format string, args ...any) error { return &NotFoundError{fmt.Sprintf(format, args...)} }

// Rejectedf returns a *RejectedError.
func Rejectedf(format string, args ...any) error { return &RejectedError{fmt.Sprintf(format, args...)} }

// TimeoutError means that the store or the metadata log did not respond in time. The request may
// still take effect.
type TimeoutError struct{ Reason string }

func (e *TimeoutError) Error() string {
	return "timed out waiting for the object store or the metadata quorum: " + e.Reason
}
