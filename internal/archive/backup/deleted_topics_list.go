package backup

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/vfs"
)

// PendingTopicDeletions lists the deletions of archived topics whose backups may not be in the
// store yet. Each deletion is saved in a file, because the store may be unavailable for longer than
// the metadata log is retained.
type PendingTopicDeletions struct {
	dir   string // empty for a broker without a disk
	wall  func() time.Time
	added chan struct{}
	files sync.Mutex // held while files are written or removed
	mu    struct {
		sync.Mutex
		list []deletedTopic // by index
	}
}

// deletedTopic represents all topics that one entry of the metadata log has deleted.
type deletedTopic struct {
	index  uint64
	millis int64
	before *metadata.Image
}

func (d deletedTopic) stamp() metadata.ArchiveVersion {
	return metadata.ArchiveVersion{Generation: metadata.ArchiveVersionOf(d.before).Generation, Index: d.index}
}

const deletionFile = "%d-%d.image"

func (d deletedTopic) file() string { return fmt.Sprintf(deletionFile, d.index, d.millis) }

// OpenPendingTopicDeletions reads the list from dir. After an error, the result has what could be
// read.
func OpenPendingTopicDeletions(dir string, wall func() time.Time) (*PendingTopicDeletions, error) {
	l := &PendingTopicDeletions{dir: dir, wall: wall, added: make(chan struct{}, 1)}
	entries, failed := os.ReadDir(dir)
	if errors.Is(failed, fs.ErrNotExist) {
		return l, nil
	}
	for _, e := range entries {
		var d deletedTopic
		if _, err := fmt.Sscanf(e.Name(), deletionFile, &d.index, &d.millis); err != nil || e.Name() != d.file() {
			continue
		}
		image, err := os.ReadFile(filepath.Join(dir, e.Name()))
		if err == nil {
			d.before, err = metadata.ReadSnapshot(bytes.NewReader(image))
		}
		if err != nil {
			failed = errors.Join(failed, fmt.Errorf("%s: %w", filepath.Join(dir, e.Name()), err))
			continue
		}
		l.add(d)
	}
	return l, failed
}

// Observe is the callback for quorum.Options.OnDeletion. It ignores a topic without an archive, and
// one that a restore has not finished.
func (l *PendingTopicDeletions) Observe(index uint64, before *metadata.Image, t *metadata.Topic) {
	archives := metadata.ArchivesOf(before)
	if archives.Ownership().State != metadata.OwnershipHeld || beingRestored(before)[t.ID] {
		return
	}
	for i := range int32(len(t.Partitions)) {
		if archives.Pointer(t.ID, i).Exists() {
			l.add(deletedTopic{index, l.wall().UnixMilli(), before})
			return
		}
	}
}

func (l *PendingTopicDeletions) add(d deletedTopic) {
	l.mu.Lock()
	defer l.mu.Unlock()
	byIndex := func(a, b deletedTopic) int { return cmp.Compare(a.index, b.index) }
	if i, known := slices.BinarySearchFunc(l.mu.list, d, byIndex); !known {
		l.mu.list = slices.Insert(l.mu.list, i, d)
		timeutil.Wake(l.added)
	}
}

func (l *PendingTopicDeletions) list() []deletedTopic {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.mu.list)
}

// save writes the files that are missing.
func (l *PendingTopicDeletions) save() error {
	l.files.Lock()
	defer l.files.Unlock()
	for _, d := range l.list() {
		path := filepath.Join(l.dir, d.file())
		if _, err := os.Stat(path); err == nil || l.dir == "" {
			continue
		}
		var image bytes.Buffer
		if err := d.before.WriteSnapshot(&image); err != nil {
			return err
		}
		if err := vfs.WriteUserFile(path, image.Bytes(), 0o600, 0o700); err != nil {
			return err
		}
	}
	return nil
}

func (l *PendingTopicDeletions) forget(d deletedTopic) {
	l.files.Lock()
	defer l.files.Unlock()
	if l.dir != "" {
		_ = os.Remove(filepath.Join(l.dir, d.file())) // a leftover file is removed after the next restart
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.list = slices.DeleteFunc(l.mu.list, func(o deletedTopic) bool { return o == d })
}
