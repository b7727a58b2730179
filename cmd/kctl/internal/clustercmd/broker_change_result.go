package clustercmd

import (
	"errors"
	"io/fs"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
)

// brokerChange is the result of a command that changes a broker, or the planned result in a dry
// run.
type brokerChange struct {
	broker int32
	count  int // number of replicas or partitions led
	status string
}

// brokerChangeColumns returns the columns of a brokerChange, whose count has the given key.
func brokerChangeColumns(countKey, countDoc, statusDoc string) []output.Column[brokerChange] {
	return []output.Column[brokerChange]{
		{Key: "broker", Doc: "node ID of the broker", Value: func(r brokerChange) any { return r.broker }},
		{Key: countKey, Doc: countDoc, Value: func(r brokerChange) any { return r.count }},
		{Key: "status", Doc: statusDoc, Value: func(r brokerChange) any { return r.status }},
	}
}

// recoveryResult is the result of `kctl cluster recover`.
type recoveryResult struct {
	voter     *int32
	abandoned []int32
	entry     *int64
	changed   *string
	status    string
}

// recoverAction returns the action that runs do and prints the result that it has filled in.
func recoverAction(s *ui.Session, do func(*cli.Context, *recoveryResult) error) cli.ActionFunc {
	return output.PrintMessagesAction(s, []output.Column[recoveryResult]{
		{
			Key: "voter", Doc: "the broker that becomes the only voter; null if no quorum is rebuilt",
			Value: func(r recoveryResult) any { return r.voter },
		},
		{
			Key: "given_up", Doc: "brokers whose metadata is discarded",
			Value: func(r recoveryResult) any { return output.EmptyIfNil(r.abandoned) },
		},
		{Key: "status", Doc: "done; planned with --dry-run", Value: func(r recoveryResult) any { return r.status }},
		{
			Key: "entry", Doc: "the last entry of the metadata log that is kept; null if no quorum is rebuilt",
			Value: func(r recoveryResult) any { return r.entry },
		},
		{
			Key: "changed", Doc: "when that entry was written; null if unknown",
			Value: func(r recoveryResult) any { return r.changed },
		},
	}, func(_ *ui.Session, c *cli.Context) (*recoveryResult, error) {
		result := &recoveryResult{}
		switch err := do(c, result); {
		case errors.Is(err, fs.ErrNotExist):
			return nil, &exit.Error{Status: exit.NotFound, Err: err}
		case err != nil:
			return nil, err
		}
		return result, nil
	})
}

// run runs a change to a data directory, and records its status.
func (r *recoveryResult) run(s *ui.Session, c *cli.Context, dir string, ch ops.Change) (err error) {
	r.status, err = cmdline.RunChange(s, c, ops.Client{ClusterLabel: dir}, ch)
	return err
}

// textForStatus returns would for a dry run, and did otherwise.
func textForStatus(status, would, did string) string {
	if status == ops.ChangePlanned {
		return would
	}
	return did
}
