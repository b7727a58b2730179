package admin

import (
	"context"
	"errors"

	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/internal/group/share/store"
)

// A group starts to read all partitions of a topic at the same moment. When a member first
// subscribes, the coordinator asks all leaders for the start offsets, and stores them before it
// assigns any partition. If each leader chose the offset at its first fetch, a partition would skip
// the records that arrive while the members work on other partitions.
//
// If a leader does not respond, the state records the partition's leader epoch at that moment. A
// successor writes in a later epoch, so the offset can be found afterwards without trusting any
// timestamp.

// startAttempts is how many times start offsets are sent to the store, so that they survive a
// failover of the store.
const startAttempts = 4

// applyWithStartOffsets is like apply for a group with members: it also fills in missing start
// offsets. It fails while a partition that may be receiving records has no start offset.
func (a *Admin) applyWithStartOffsets(ctx context.Context, ops []share.Op) error {
	_ = a.groups.ChooseShareStartOffsets(ctx, ops) // a leader that does not respond is asked again below
	var results []store.Result
	for range startAttempts {
		results = a.store.ApplyOps(ctx, ops...)
		if !errors.Is(firstError(results), store.ErrNotAvailable) || ctx.Err() != nil {
			break
		}
	}
	if err := firstError(results); err != nil {
		return err
	}
	var withoutStart []share.Op
	for i, op := range ops {
		if s := results[i].State; s != nil && s.Start == share.NoStartOffset {
			op.New, op.Start, op.UnseenEpoch = true, share.NoStartOffset, s.UnseenEpoch
			withoutStart = append(withoutStart, op)
		}
	}
	chooseErr := a.groups.ChooseShareStartOffsets(ctx, withoutStart)
	return errors.Join(chooseErr, a.apply(ctx, withoutStart))
}
