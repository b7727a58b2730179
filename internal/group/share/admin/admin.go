// Package admin creates, resets and deletes the stored states of the share groups that this broker coordinates. Each
// change spans two logs: the group records its intent, the store carries it out, and the group records the result.
package admin

import (
	"context"
	"errors"
	"log/slog"
	"sync"

	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/coordinator"
	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/internal/group/share/store"
	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/internal/util/uuid"
)

// Admin runs one change per group at a time.
type Admin struct {
	groups *coordinator.Coordinator
	store  *store.Store
	logger *slog.Logger
	tasks  *tasks.Group

	mu   sync.Mutex
	busy map[string]chan struct{} // by group; closed when the change ends
}

// New makes an Admin, and lets the coordinator use it.
func New(groups *coordinator.Coordinator, states *store.Store, logger *slog.Logger) *Admin {
	a := &Admin{groups: groups, store: states, logger: logger, tasks: tasks.NewGroup(), busy: map[string]chan struct{}{}}
	groups.SyncShare = func(ctx context.Context, id string, request share.SyncStates) error {
		return a.withGroupLock(ctx, id, func() error { return a.requestAndApplyOps(ctx, id, request, a.applyWithStartOffsets) })
	}
	return a
}

// Run lets the Admin's background work run until ctx ends.
func (a *Admin) Run(ctx context.Context) error { return a.tasks.Run(ctx) }

// SyncStatesInBackground carries out a group's outstanding operations on the share states in the
// background. It does nothing while another change of the group runs; a later heartbeat then calls
// it again.
func (a *Admin) SyncStatesInBackground(id string) {
	if a.tryLock(id) != nil {
		return
	}
	started := a.tasks.Go(func(ctx context.Context) {
		defer a.unlock(id)
		if err := a.requestAndApplyOps(ctx, id, share.SyncStates{}, a.applyWithStartOffsets); err != nil && ctx.Err() == nil {
			a.logger.Warn("cannot initialize the share group state; will retry at the next heartbeat", "group", id, "err", err)
		}
	})
	if !started {
		a.unlock(id)
	}
}

// ResetStartOffsets sets start offsets in an empty group, which it creates if need be.
func (a *Admin) ResetStartOffsets(ctx context.Context, id string, positions []share.PartitionOffset) error {
	return a.withGroupLock(ctx, id, func() error {
		if err := a.requestAndApplyOps(ctx, id, share.SyncStates{}, a.apply); err != nil && !errors.Is(err, group.ErrNotFound) {
			return err
		}
		return a.requestAndApplyOps(ctx, id, share.ResetOffsets(positions), a.apply)
	})
}

// DeleteOffsets deletes an empty group's share states for the given topics. It returns the topics
// that had a state.
func (a *Admin) DeleteOffsets(ctx context.Context, id string, topics []string) (found map[string]uuid.UUID, err error) {
	err = a.withGroupLock(ctx, id, func() error {
		found, err = a.deleteStates(ctx, id, share.DeleteStates{Topics: topics})
		return err
	})
	return found, err
}

// DeleteGroup deletes the share states of an empty group, and then the group.
func (a *Admin) DeleteGroup(ctx context.Context, id string) error {
	return a.withGroupLock(ctx, id, func() error {
		_, err := a.deleteStates(ctx, id, share.DeleteStates{All: true})
		if err == nil {
			_, err = a.call(ctx, id, &group.DeleteRequest{})
		}
		return err
	})
}

func (a *Admin) deleteStates(ctx context.Context, id string, f share.DeleteStates) (map[string]uuid.UUID, error) {
	resp, err := a.callShareGroup(ctx, id, f)
	if err != nil {
		return nil, err
	}
	return resp.(map[string]uuid.UUID), a.requestAndApplyOps(ctx, id, share.SyncStates{}, a.apply)
}

// requestAndApplyOps sends a request to the group, which responds with operations on share states.
// It applies those operations and reports the success to the group.
func (a *Admin) requestAndApplyOps(ctx context.Context, id string, request any,
	apply func(context.Context, []share.Op) error,
) error {
	resp, err := a.callShareGroup(ctx, id, request)
	ops, _ := resp.([]share.Op)
	if len(ops) == 0 {
		return err
	}
	if err := apply(ctx, ops); err != nil {
		return err
	}
	_, err = a.callShareGroup(ctx, id, share.StatesSynced(ops))
	return err
}

func (a *Admin) apply(ctx context.Context, ops []share.Op) error {
	return firstError(a.store.ApplyOps(ctx, ops...))
}

func firstError(results []store.Result) error {
	for _, r := range results {
		if r.Err != nil {
			return r.Err
		}
	}
	return nil
}

func (a *Admin) callShareGroup(ctx context.Context, id string, body any) (group.Response, error) {
	_, create := body.(share.ResetOffsets)
	return a.call(ctx, id, &group.MembershipRequest{Type: group.TypeShare, Create: create, Body: body})
}

func (a *Admin) call(ctx context.Context, id string, r group.Request) (group.Response, error) {
	done := make(chan group.Reply, 1)
	a.groups.Call(id, r, func(resp group.Response, err error) { done <- group.Reply{Response: resp, Err: err} })
	select {
	case reply := <-done:
		return reply.Response, reply.Err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (a *Admin) withGroupLock(ctx context.Context, id string, change func() error) error {
	for other := a.tryLock(id); other != nil; other = a.tryLock(id) {
		select {
		case <-other:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	defer a.unlock(id)
	return change()
}

// tryLock returns nil if it took the group's lock, or else the channel of the change that holds it.
func (a *Admin) tryLock(id string) <-chan struct{} {
	a.mu.Lock()
	defer a.mu.Unlock()
	other := a.busy[id]
	if other == nil {
		a.busy[id] = make(chan struct{})
	}
	return other
}

func (a *Admin) unlock(id string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	close(a.busy[id])
	delete(a.busy, id)
}
