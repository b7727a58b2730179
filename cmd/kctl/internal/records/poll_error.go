package records

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/transient"
)

// PollError returns the first error of a poll that ends a consumer, and warns of those that pass
// by themselves. The end of the poll's context is the caller's to check.
func PollError(s *ui.Session, fetches kgo.Fetches) (first error) {
	fetches.EachError(func(topic string, partition int32, err error) {
		switch {
		case transient.Poll(err):
			s.Warn("%s; going on", exit.Text(err))
		case first == nil && !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, context.Canceled):
			first = exit.About(fmt.Sprintf("%s-%d", topic, partition), err)
		}
	})
	return first
}
