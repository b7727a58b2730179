package storage

import "math"

// manyIn is from how many logs on one sync of the whole filesystem takes their place, in a directory.
func (d *Dirs) manyIn(dir *directory) int {
	if dir.disk == nil {
		return math.MaxInt
	}
	return d.o.ManyLogs
}

// syncMany syncs the logs of slots, which were taken from the queue, by one sync of the whole filesystem.
func (d *Dirs) syncMany(dir *directory, slots []*slot) {
	began := d.o.Mono()
	type member struct {
		slot  *slot
		log   *Log
		wrote int64 // at least the bytes that the sync covers
	}
	var shares []*sharedSync
	var members []member // one for each share
	var alone []*slot
	for _, s := range slots {
		s.syncing.at.Store(syncRunning)
		var share *sharedSync
		l := d.logOf(s)
		if l != nil {
			share = NewSharedSync(l, s.path())
		}
		if share == nil {
			alone = append(alone, s)
			continue
		}
		members = append(members, member{s, l, s.wrote.Swap(0)})
		shares = append(shares, share)
	}
	if len(shares) > 0 {
		err := syncShares(dir.disk, shares)
		d.meter.synced(d.o.Mono().Sub(began), err != nil)
		for _, share := range shares {
			share.finish(err)
		}
		for i, m := range members { // no log is locked now
			if shares[i].tell() == nil {
				dir.progress.add(m.wrote)
			}
			m.slot.afterSync(m.log)
		}
	}
	for _, s := range alone {
		d.syncOne(s)
	}
}

// syncAllOf syncs what is dirty in a directory at once, if it is much: each log has nothing to sync then.
func (d *Dirs) syncAllOf(dir *directory, slots []*slot) {
	var dirty []*slot
	for _, s := range slots {
		if l := d.logOf(s); l != nil && !l.OldestUnsynced().IsZero() {
			dirty = append(dirty, s)
		}
	}
	if len(dirty) >= d.manyIn(dir) {
		d.syncMany(dir, dirty)
	}
}
