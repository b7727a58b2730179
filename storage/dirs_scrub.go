package storage

import (
	"context"
	"time"
)

// ScrubOptions say how fast what lies on disk is read again to find bytes that rotted. The zero value reads nothing.
type ScrubOptions struct {
	Interval       time.Duration // from the beginning of one round to that of the next; 0 is a week
	BytesPerSecond int64         // of each directory; 0 does not scrub
}

// scrubDelay is from the start of the process to the first round.
const scrubDelay = time.Minute

// scrub reads all closed segments of a directory again, slowly, and compares checksums: sending a file to a client
// never looks at its bytes, so that a flipped bit would be served for years.
func (d *Dirs) scrub(ctx context.Context, dir *directory) {
	o := d.o.Scrub
	if o.BytesPerSecond <= 0 {
		return
	}
	if o.Interval <= 0 {
		o.Interval = 7 * 24 * time.Hour
	}
	pace := throttle{mono: d.o.Mono}
	timer := time.NewTimer(min(scrubDelay, o.Interval))
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		}
		began := d.o.Mono()
		for _, l := range d.logsOf(dir) {
			if ctx.Err() != nil || dir.offline() != nil {
				return
			}
			d.scrubLog(ctx, l, scrubber{
				pace: func(n int64) error {
					d.meter.scrubbed.Add(float64(n))
					return pace.wait(ctx, n, float64(o.BytesPerSecond))
				},
				sound: func(s Sum) {
					if d.o.OnSound != nil && !l.Config().Compact {
						d.o.OnSound(ctx, l, s)
					}
				},
			})
		}
		timer.Reset(max(time.Second, o.Interval-d.o.Mono().Sub(began)))
	}
}

func (d *Dirs) scrubLog(ctx context.Context, l *Log, w scrubber) {
	if dmg, err := l.Scrub(ctx, w); dmg != nil {
		d.damaged(l, *dmg)
	} else if err != nil {
		d.logger(l).Warn("cannot verify the log", "err", err)
	}
}

// damaged notes that a log is damaged and tells whoever can do something about it, once.
func (d *Dirs) damaged(l *Log, dmg Damage) {
	if !l.MarkDamaged(dmg) {
		return
	}
	d.logger(l).Error("log is damaged", "offset", dmg.From, "end", dmg.To, "err", dmg.Err)
	if d.o.OnDamaged != nil {
		d.o.OnDamaged(l, dmg)
	}
}
