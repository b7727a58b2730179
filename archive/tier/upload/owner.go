package upload

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/archive"
	"github.com/karstlog/karst/archive/objects"
	"github.com/karstlog/karst/archive/stored"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/tick"
)

// recheckAfter is the number of task intervals between two reads of an owner object that was right:
// a minute by default.
const recheckAfter = 12

var (
	errUnclaimed = errors.New("the cluster has not claimed the store yet")
	errReleased  = errors.New(
		"the cluster gave up its claim on the store when it was recovered: run kctl store claim")
	errOwnerUnchecked = errors.New("this broker has not yet read who owns the store")
)

// Owner compares the store's owner object with the cluster's claim. Unless they are known to agree,
// a broker neither uploads nor deletes local segments: the objects may be another cluster's to
// delete, or in a place that the other brokers cannot see. Its key must fit, too.
type Owner struct {
	Store    objects.Store
	Image    func() *metadata.Image
	Interval time.Duration // remote.log.manager.task.interval.ms
	Logger   *slog.Logger

	last   atomic.Pointer[ownerCheck]
	hasKey atomic.Bool // it has read a catalog; its keys do not change while it runs
}

type ownerCheck struct {
	want archive.Owner
	at   time.Time
	err  error
}

// Halted returns nil if the store is this cluster's, and otherwise the reason. It does not wait.
func (o *Owner) Halted() error {
	im, last := o.Image(), o.last.Load()
	switch err := unclaimed(im); {
	case err != nil:
		return err
	case last == nil || last.want != archive.OwnerOf(im):
		return errOwnerUnchecked
	}
	return last.err
}

func unclaimed(im *metadata.Image) error {
	switch metadata.ArchivesOf(im).Claim().State {
	case metadata.ClaimHeld:
		return nil
	case metadata.ClaimReleased:
		return errReleased
	}
	return errUnclaimed
}

// Run reads the owner object from time to time, and in each interval while the broker is halted.
func (o *Owner) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		pause := o.Interval
		switch {
		case unclaimed(o.Image()) != nil: // looking for the claim costs no request
			pause = min(pause, tick.Base)
		case o.Halted() != nil || time.Since(o.last.Load().at) >= recheckAfter*o.Interval:
			_ = o.check(ctx) // Halted has the result
		}
		tick.Sleep(ctx.Done(), tick.Until(time.Now(), pause))
	}
	return nil
}

// await is Halted, but reads the owner object if the claim is new.
func (o *Owner) await(ctx context.Context) error {
	if err := o.Halted(); !errors.Is(err, errOwnerUnchecked) {
		return err
	}
	return o.check(ctx)
}

// check reads the owner object now.
func (o *Owner) check(ctx context.Context) error {
	im := o.Image()
	if err := unclaimed(im); err != nil {
		return err
	}
	v := &ownerCheck{want: archive.OwnerOf(im), at: time.Now()}
	if v.err = stored.CheckOwner(ctx, o.Store, im); v.err == nil {
		v.err = o.checkKey(ctx, im)
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	before := o.last.Swap(v)
	switch halted := before != nil && before.err != nil; {
	case v.err != nil && !halted:
		o.Logger.Error("uploads and the deletion of archived segments are halted", "err", v.err)
	case v.err == nil && halted:
		o.Logger.Info("uploads and the deletion of archived segments go on")
	}
	return v.err
}

// checkKey keeps a broker with a wrong key from beginning archives that nobody can read once its
// setting is corrected.
func (o *Owner) checkKey(ctx context.Context, im *metadata.Image) error {
	if o.hasKey.Load() {
		return nil
	}
	exists, err := stored.ReadNewest(ctx, o.Store, im)
	o.hasKey.Store(exists && err == nil)
	if err == nil || lost(err) { // a loss concerns only its partition
		return nil
	}
	return fmt.Errorf("cannot read what the cluster has written last: %w", err)
}
