package registry

import (
	"context"
	"fmt"
	"strings"

	"github.com/karstlog/karst/internal/schema/registry/state"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/taskhealth"
)

const (
	// warnPercent is the usage, as a percentage of the registry's size limit, at which the finding
	// and the alert fire.
	warnPercent       = 75
	maxListedSubjects = 5
)

// reportSpace reports to the task health tracker whether this broker's copy is nearly full. While
// it is, the copy is refreshed once a second, so that a deletion through another broker clears the
// report.
func (c *localCopy) reportSpace() {
	failures, work := c.leader.o.Failures, taskhealth.Task{Kind: taskhealth.KindRegistrySpace}
	err := c.checkSpace()
	if err == nil {
		failures.Report(work, nil)
		return
	}
	failures.Retry(work, err, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, shortLeaderTimeout)
		defer cancel()
		_, _ = c.catchUpWithLeader(ctx, false) // it reports its own failure
		return c.checkSpace()
	})
}

// checkSpace returns an error if the registry is nearly full. It ignores a topic that Karst only
// reads, because the limit is not enforced there.
func (c *localCopy) checkSpace() error {
	now, limit := c.published.Load(), c.leader.o.Memory.Schemas.StoredBytes
	if !now.owned || now.state.StoredBytes() < limit/100*warnPercent {
		return nil
	}
	return nearlyFullError{now.state, limit}
}

// nearlyFullError reports that the registry is close to its size limit. It implements
// taskhealth.TopicDetailError.
type nearlyFullError struct {
	state *state.State
	limit int
}

func (e nearlyFullError) Error() string {
	return fmt.Sprintf("schemas and settings use %s of %s",
		humanize.Size(int64(e.state.StoredBytes())), humanize.Size(int64(e.limit)))
}

func (e nearlyFullError) TextFor(sees func(topic string) bool) string {
	view := state.UserView{State: e.state, Allowed: func(n state.Permission) bool { return sees(n.Topic) }}
	var named []string
	for _, s := range view.LargestSubjects(maxListedSubjects) {
		named = append(named, fmt.Sprintf("%.200q (%s)", s.Subject, humanize.Size(int64(s.Bytes))))
	}
	if len(named) == 0 {
		return e.Error()
	}
	return e.Error() + "; the largest subjects are " + strings.Join(named, ", ")
}
