package upload

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/storereader"
	"github.com/karstlog/karst/internal/util/timeutil"
)

// recheckAfter is how many periods of remote.log.manager.task.interval.ms pass between two reads of
// the store's owner object while the check succeeds. That is a minute by default.
const recheckAfter = 12

var (
	errUnclaimed = errors.New("the cluster has not claimed ownership of the object store yet, so brokers cannot upload to it")
	errReleased  = errors.New(
		"the cluster released ownership of the object store during a recovery or a cancelled takeover; " +
			"run kctl store claim")
	errOwnerUnchecked = errors.New("this broker has not yet checked which cluster owns the object store")
)

// StoreOwnerChecker checks periodically that the object store belongs to this cluster.
//
// It compares the store's owner object with the ownership in the cluster's metadata. Until they are
// known to agree, the broker is halted: it neither uploads nor deletes local segments. Otherwise it
// could rely on objects that another cluster's garbage collection deletes, or that lie in a
// directory that the other brokers cannot see. A check by the controller alone would miss the
// second case, so every broker makes its own. The broker must also be able to decrypt what the
// cluster has written.
type StoreOwnerChecker struct {
	Store    objstore.Store
	Image    func() *metadata.Image
	Interval time.Duration // remote.log.manager.task.interval.ms
	Logger   *slog.Logger
	// OnOwnerMismatch, if set, is called when a check finds that the owner object is missing, is
	// corrupt or belongs to another cluster. It must not block.
	OnOwnerMismatch func()

	last atomic.Pointer[ownerCheck]
	key  storereader.EncryptionKeyCheck
}

type ownerCheck struct {
	want archive.StoreOwner
	at   time.Time
	err  error
}

// HaltReason returns why this broker must not use the object store, or nil if it may. It uses the
// result of the last check, and makes no request.
func (o *StoreOwnerChecker) HaltReason() error {
	im, last := o.Image(), o.last.Load()
	switch err := errIfUnclaimed(im); {
	case err != nil:
		return err
	case last == nil || last.want != archive.ExpectedStoreOwner(im):
		return errOwnerUnchecked
	}
	return last.err
}

func errIfUnclaimed(im *metadata.Image) error {
	switch metadata.ArchivesOf(im).Ownership().State {
	case metadata.OwnershipHeld:
		return nil
	case metadata.OwnershipReleased:
		if storereader.IsStoreTakeoverCancelled(im) {
			return storereader.ErrTakeOverCancelled
		}
		return errReleased
	}
	return errUnclaimed
}

// Run checks the store's owner object until ctx ends: once in each Interval while the broker is
// halted, and otherwise less often.
func (o *StoreOwnerChecker) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		interval := o.Interval
		switch {
		case errIfUnclaimed(o.Image()) != nil: // polling the metadata costs no request to the store
			interval = min(interval, timeutil.BaseInterval)
		case o.HaltReason() != nil || time.Since(o.last.Load().at) >= recheckAfter*o.Interval:
			_ = o.check(ctx) // check saves its result for HaltReason
		}
		timeutil.Sleep(ctx.Done(), timeutil.UntilTick(time.Now(), interval))
	}
	return nil
}

// await returns why this broker must not use the object store, like HaltReason. But a halted broker
// first reads the store's owner object again, which the controller may just have written.
func (o *StoreOwnerChecker) await(ctx context.Context) error {
	if o.HaltReason() == nil {
		return nil
	}
	return o.check(ctx)
}

// check reads the store's owner object now, and saves the result for HaltReason.
func (o *StoreOwnerChecker) check(ctx context.Context) error {
	im := o.Image()
	if err := errIfUnclaimed(im); err != nil {
		return err
	}
	v := &ownerCheck{want: archive.ExpectedStoreOwner(im), at: time.Now()}
	if v.err = storereader.CheckOwner(ctx, o.Store, im); v.err == nil {
		v.err = o.key.Check(ctx, o.Store, im)
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if o.OnOwnerMismatch != nil && (storereader.IsMissingOrCorrupt(v.err) || errors.As(v.err, new(*archive.RejectedError))) {
		o.OnOwnerMismatch()
	}
	before := o.last.Swap(v)
	switch halted := before != nil && before.err != nil; {
	case v.err != nil && !halted:
		o.Logger.Error("uploads and the deletion of archived segments are halted", "err", v.err)
	case v.err == nil && halted:
		o.Logger.Info("uploads and the deletion of archived segments have resumed")
	}
	return v.err
}
