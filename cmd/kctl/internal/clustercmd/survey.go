package clustercmd

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/health"
)

// TakeSnapshot surveys the cluster, and gives a failure its exit status and advice.
func TakeSnapshot(ctx context.Context, l *admin.Client) (health.Cluster, error) {
	sn, err := l.Ops().Survey(ctx)
	silence, ok := errors.AsType[*ops.NoAnswerError](err)
	if !ok {
		return sn, err
	}
	if i := slices.IndexFunc(silence.Causes, exit.IsDenied); i >= 0 {
		return sn, silence.Causes[i]
	}
	err = errors.Join(silence.Causes...)
	return sn, &exit.Error{
		Status: exit.Timeout, Text: "no broker described the cluster", Err: err,
		Advice: cmp.Or(l.SecurityAdvice(err), "check that a Karst broker runs there; `kctl check health` asks the one on this machine"),
	}
}
