package storage

import "time"

// SyncsOverdue returns, by the path of each log directory, how much longer a record has been
// unsynced than its topic's settings allow. It looks at every log.
func (d *Dirs) SyncsOverdue() map[string]time.Duration {
	overdue := make(map[string]time.Duration, len(d.dirs))
	for _, dir := range d.dirs {
		overdue[dir.path] = dir.syncOverdue()
	}
	return overdue
}

// syncOverdue holds each log against its own flush interval, because the oldest unsynced record
// may belong to a topic that syncs rarely or never. Logs that can get no more syncs do not count.
func (dir *directory) syncOverdue() (worst time.Duration) {
	if dir.offline() != nil {
		return 0
	}
	now := dir.o.Wall()
	slots, logs := dir.table.slotsAndLogsOf(dir)
	for i, l := range logs {
		if l == nil || l.FilesMissing() {
			continue
		}
		if at := l.OldestUnsynced(); !at.IsZero() && now.Sub(at) > worst {
			worst = max(worst, now.Sub(at)-dir.syncs.flushInterval(slots[i]))
		}
	}
	return worst
}
