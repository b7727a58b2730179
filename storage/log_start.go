package storage

import (
	"errors"

	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/dirstate"
)

// SaveLogStartOffsets makes the current start offsets of the logs survive a crash. It syncs each log up to its
// start first, because a start beyond the end of the log would be ignored.
func (d *Dirs) SaveLogStartOffsets(logs []*commitlog.Log) error {
	var err error
	dirs := map[*directory]bool{}
	for _, l := range logs {
		if l.SyncedEnd() < l.Start() {
			err = errors.Join(err, l.Sync())
		}
		if s := d.table.slotOf(l); s != nil {
			dirs[s.dir] = true
			err = errors.Join(err, commitlog.StartState(l).Sync())
		}
	}
	for dir := range dirs {
		err = errors.Join(err, dir.checkpoints.write(dirstate.LogStart))
	}
	return err
}
