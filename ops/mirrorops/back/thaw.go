package back

import (
	"context"

	"github.com/karstlog/karst/internal/tasks"
	"github.com/karstlog/karst/mirror"
	"github.com/karstlog/karst/ops"
	"github.com/karstlog/karst/ops/fault"
	"github.com/karstlog/karst/ops/mirrorops/rawlog"
	"github.com/karstlog/karst/protocol/private"
)

// unfreezeSource lets the source's topics take writes again. A local broker lifts their freeze,
// with the mirror's login, and the job waits until each broker of the source shows the change.
func (j Job) unfreezeSource(ctx context.Context, topics []rawlog.Topic) error {
	if _, err := j.requestStep(ctx, private.FailbackUnfreeze); err != nil {
		return fault.Wrap("failed to unfreeze the source topics", err)
	}
	errs := make([]error, len(topics))
	tasks.Each(workers, len(topics), func(i int) {
		t := topics[i]
		if !t.Frozen {
			return
		}
		want := map[string]*string{mirror.MaxMessageBytes: nil}
		if t.MaxBytesBeforeFreeze != "" {
			want[mirror.MaxMessageBytes] = &t.MaxBytesBeforeFreeze
		}
		errs[i] = fault.Wrap("failed to unfreeze source topic "+t.Name,
			rawlog.Retry(ctx, j.Source, func(ctx context.Context) error {
				return j.Source.WaitForConfigs(ctx, ops.TopicResource(t.Name), want)
			}))
	})
	return fault.Join(errs...)
}
