package storage

import "github.com/karstlog/karst/storage/files"

// Kinds of DirProblem.
const (
	DirOffline = "offline" // after an I/O error, until a restart
	DirStalled = "stalled" // until the disk answers
	DirFull    = "full"    // until there is room
)

// DirProblem says why a log directory accepts no writes.
type DirProblem struct {
	Path string
	Kind string
	Err  error
}

// Problems lists the directories that accept no writes, each with its worst problem. It never blocks.
func (d *Dirs) Problems() []DirProblem {
	var out []DirProblem
	for _, dir := range d.dirs {
		if err := dir.offline(); err != nil {
			out = append(out, DirProblem{dir.path, DirOffline, err})
		} else if stall := dir.watch.stalled.Load(); stall != nil {
			out = append(out, DirProblem{dir.path, DirStalled, stall})
		} else if dir.watch.space.Full() {
			out = append(out, DirProblem{dir.path, DirFull, &files.FullError{Dir: dir.path}})
		}
	}
	return out
}

// writable reports whether the directory is neither stalled nor full.
func (dir *directory) writable() bool {
	return dir.watch.stalled.Load() == nil && !dir.watch.space.Full()
}
