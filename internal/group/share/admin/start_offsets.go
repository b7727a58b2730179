package admin

import (
	"context"
	"errors"

	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/internal/group/share/store"
)

// A group begins to read a topic at one moment: when a member first subscribes, the coordinator asks
// all leaders for the start offsets, and stores them before it assigns any partition. If each leader
// chose at its first fetch, a partition would skip what arrives while the members work elsewhere.
//
// For a leader that does not answer, the state keeps the leader epoch of that moment. A successor
// writes in a later epoch, so the offset can be found afterwards without trusting any timestamp.

// startAttempts is how often start offsets are sent to the store, so that they outlast its failover.
const startAttempts = 4

// applyWithStartOffsets is apply for a group with members: it also fills in missing start offsets. It fails
// while a partition lacks one although it may be taking records.
func (a *Admin) applyWithStartOffsets(ctx context.Context, ops []share.Op) error {
	_ = a.groups.ChooseShareStartOffsets(ctx, ops) // a leader that does not answer is asked again below
	var results []store.Result
	for range startAttempts {
		results = a.store.Do(ctx, ops...)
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
