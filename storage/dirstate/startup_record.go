package dirstate

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
)

// StartupRecordFile holds the StartupRecord in the root of a log directory. Kafka has no such file
// and ignores it.
const StartupRecordFile = "karst.start"

// StartupRecord is written to each log directory at every startup. It contains the id of the run,
// and a checksummed copy of meta.properties. It also lists the node's other log directories, so
// that the next startup can detect that one of them is empty or missing.
type StartupRecord struct {
	Meta        files.MetaProperties
	Incarnation uuid.UUID            // the random id of this run of the process
	Boot        string               // the kernel's boot id during this run
	Siblings    map[string]uuid.UUID // the ids of all log directories of the node, including this one, by path
	// KnownRuns has the ids of earlier runs of the broker: the last run that the cluster registered, and
	// all later runs.
	KnownRuns           []uuid.UUID
	MayHaveLostUnsynced bool           // unsynced data may have been lost since the cluster last registered a run
	Previous            *StartupRecord // the previous run's karst.start; kept only in memory
}

const lostUnsyncedLine = "broken yes"

func (r StartupRecord) encode() []byte {
	var b strings.Builder
	fmt.Fprintf(&b, "%s 1\ncluster %s\nnode %d\ndirectory %s\nincarnation %s\nboot %s\n",
		StartupRecordFile, strconv.Quote(r.Meta.ClusterID), r.Meta.NodeID, r.Meta.DirectoryID, r.Incarnation, strconv.Quote(r.Boot))
	for _, id := range r.KnownRuns {
		fmt.Fprintf(&b, "known %s\n", id)
	}
	if r.MayHaveLostUnsynced {
		fmt.Fprintln(&b, lostUnsyncedLine)
	}
	for _, path := range slices.Sorted(maps.Keys(r.Siblings)) {
		fmt.Fprintf(&b, "sibling %s %s\n", r.Siblings[path], strconv.Quote(path))
	}
	return withChecksum(b.String())
}

func parseStartRecord(b []byte) (StartupRecord, error) {
	text, err := verifyChecksum(b)
	if err != nil {
		return StartupRecord{}, err
	}
	r := StartupRecord{Meta: files.MetaProperties{Version: 1}, Siblings: map[string]uuid.UUID{}}
	f := lineParser{rest: text}
	f.field(StartupRecordFile, func(s string) error { return expect(s, "1") })
	f.field("cluster", func(s string) (err error) { r.Meta.ClusterID, err = strconv.Unquote(s); return err })
	f.field("node", func(s string) error {
		n, err := files.ParseNumber(s, 32)
		r.Meta.NodeID = int32(n)
		return err
	})
	f.field("directory", func(s string) (err error) { r.Meta.DirectoryID, err = files.ParseUUID(s); return err })
	f.field("incarnation", func(s string) (err error) { r.Incarnation, err = files.ParseUUID(s); return err })
	f.field("boot", func(s string) (err error) { r.Boot, err = strconv.Unquote(s); return err })
	for strings.HasPrefix(f.rest, "known ") && f.err == nil {
		f.field("known", func(s string) error {
			id, err := files.ParseUUID(s)
			r.KnownRuns = append(r.KnownRuns, id)
			return err
		})
	}
	if rest, ok := strings.CutPrefix(f.rest, lostUnsyncedLine+"\n"); ok {
		f.rest, r.MayHaveLostUnsynced = rest, true
	}
	for f.rest != "" && f.err == nil {
		f.field("sibling", func(s string) error {
			id, quoted, _ := strings.Cut(s, " ")
			path, err := strconv.Unquote(quoted)
			if err != nil {
				return err
			}
			r.Siblings[path], err = files.ParseUUID(id)
			return err
		})
	}
	return r, f.err
}

// ReadStartupRecord reads the karst.start file of the broker's last run. It returns nil if the file
// is missing or corrupt.
func ReadStartupRecord(fsys vfs.FS, dir string) (*StartupRecord, error) {
	b, err := files.Read(fsys, filepath.Join(dir, StartupRecordFile), files.MaxIdentityFileBytes)
	if errors.Is(err, fs.ErrNotExist) || files.IsCorrupt(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	r, err := parseStartRecord(b)
	if err != nil {
		return nil, nil
	}
	return &r, nil
}

// Write replaces the karst.start file in dir durably.
func (r *StartupRecord) Write(fsys vfs.FS, dir string) error {
	return vfs.WriteAtomic(fsys, filepath.Join(dir, StartupRecordFile), r.encode())
}

// SameBoot reports whether the machine has not rebooted since the previous run.
func (r *StartupRecord) SameBoot() bool {
	return r.Previous != nil && r.Previous.Boot == r.Boot && r.Boot != ""
}
