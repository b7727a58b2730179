package storage

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/karstlog/karst/internal/uuid"
	"github.com/karstlog/karst/internal/vfs"
)

// startFile holds the startRecord in the root of a log directory. Kafka has no such file and ignores it.
const startFile = "karst.start"

// startRecord is written into each directory at each start. Besides naming the run, it repeats meta.properties under a
// checksum, and it knows the other directories, so that one which comes up empty is noticed.
type startRecord struct {
	meta        MetaProperties
	incarnation uuid.UUID            // random, of this run
	boot        string               // id of the machine's boot, under which this run wrote
	siblings    map[string]uuid.UUID // path to id of all directories of the node, this one included
	known       []uuid.UUID          // earlier runs: the last one that was confirmed, and all since
	broken      bool                 // since the one that was confirmed, what was not synced may have been lost
	before      *startRecord         // of the run before; not written
}

const brokenLine = "broken yes"

func (r startRecord) encode() []byte {
	var b strings.Builder
	fmt.Fprintf(&b, "%s 1\ncluster %s\nnode %d\ndirectory %s\nincarnation %s\nboot %s\n",
		startFile, strconv.Quote(r.meta.ClusterID), r.meta.NodeID, r.meta.DirectoryID, r.incarnation, strconv.Quote(r.boot))
	for _, id := range r.known {
		fmt.Fprintf(&b, "known %s\n", id)
	}
	if r.broken {
		fmt.Fprintln(&b, brokenLine)
	}
	for _, path := range slices.Sorted(maps.Keys(r.siblings)) {
		fmt.Fprintf(&b, "sibling %s %s\n", r.siblings[path], strconv.Quote(path))
	}
	return seal(b.String())
}

func parseStartRecord(b []byte) (startRecord, error) {
	text, err := unseal(b)
	if err != nil {
		return startRecord{}, err
	}
	r := startRecord{meta: MetaProperties{Version: 1}, siblings: map[string]uuid.UUID{}}
	f := sealedFields{rest: text}
	f.word(startFile, func(s string) error { return expect(s, "1") })
	f.word("cluster", func(s string) (err error) { r.meta.ClusterID, err = strconv.Unquote(s); return err })
	f.word("node", func(s string) error {
		n, err := number(s, 32)
		r.meta.NodeID = int32(n)
		return err
	})
	f.word("directory", func(s string) (err error) { r.meta.DirectoryID, err = parseID(s); return err })
	f.word("incarnation", func(s string) (err error) { r.incarnation, err = parseID(s); return err })
	f.word("boot", func(s string) (err error) { r.boot, err = strconv.Unquote(s); return err })
	for strings.HasPrefix(f.rest, "known ") && f.err == nil {
		f.word("known", func(s string) error {
			id, err := parseID(s)
			r.known = append(r.known, id)
			return err
		})
	}
	if rest, ok := strings.CutPrefix(f.rest, brokenLine+"\n"); ok {
		f.rest, r.broken = rest, true
	}
	for f.rest != "" && f.err == nil {
		f.word("sibling", func(s string) error {
			id, quoted, _ := strings.Cut(s, " ")
			path, err := strconv.Unquote(quoted)
			if err != nil {
				return err
			}
			r.siblings[path], err = parseID(id)
			return err
		})
	}
	return r, f.err
}

// readStart reads the record of the last run; nil when there is none or it is damaged.
func readStart(fsys vfs.FS, dir string) (*startRecord, error) {
	b, err := readFile(fsys, filepath.Join(dir, startFile), maxMetaBytes)
	var damaged *CorruptError
	if errors.Is(err, fs.ErrNotExist) || errors.As(err, &damaged) {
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

// write replaces the record in dir durably.
func (r *startRecord) write(fsys vfs.FS, dir string) error {
	return writeAtomic(fsys, filepath.Join(dir, startFile), r.encode())
}

// sameBoot tells that the machine has not been started again since the run before.
func (r *startRecord) sameBoot() bool {
	return r.before != nil && r.before.boot == r.boot && r.boot != ""
}
