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
	var shares []*sharedSync
	var alone []*slot
	for _, s := range slots {
		s.syncing.at.Store(syncRunning)
		var share *sharedSync
		if l := d.logOf(s); l != nil {
			share = l.shareSync(s.path())
		}
		if share == nil {
			alone = append(alone, s)
			continue
		}
		share.slot, share.wrote = s, s.wrote.Swap(0)
		shares = append(shares, share)
	}
	if len(shares) > 0 {
		err := syncShares(dir.disk, shares)
		d.meter.synced(d.o.Mono().Sub(began), err != nil)
		for _, share := range shares {
			share.finish(err)
		}
		for _, share := range shares { // without the locks of any
			share.tell()
			if share.err == nil {
				dir.progress.add(share.wrote)
			}
			share.slot.afterSync(share.l)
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
