package mirror

import (
	"fmt"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/internal/util/humanize"
)

// NotFoundError means that no mirror has this name.
type NotFoundError struct{ Name string }

func (e *NotFoundError) Error() string {
	return fmt.Sprintf("mirror %q does not exist", e.Name)
}

// ExistsError means that a mirror of this name exists already.
type ExistsError struct{ Name string }

func (e *ExistsError) Error() string {
	return fmt.Sprintf("mirror %s already exists; see `kctl mirror status %[1]s`", humanize.ShellQuote(e.Name))
}

// RejectedError means that a valid request cannot be served in the present state of the mirror or
// its source.
type RejectedError struct{ Reason string }

func (e *RejectedError) Error() string { return e.Reason }

func rejected(format string, args ...any) error {
	return &RejectedError{Reason: fmt.Sprintf(format, args...)}
}

func badRequest(format string, args ...any) error {
	return &controller.RequestError{Reason: fmt.Sprintf(format, args...)}
}
