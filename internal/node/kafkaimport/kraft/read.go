// Package kraft reads the metadata log of a stopped Apache Kafka in KRaft mode: topics, partitions,
// settings, users, ACLs, quotas, delegation tokens and producer ids. It never changes Kafka's files.
package kraft

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/karstlog/karst/internal/util/lazyregexp"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
)

// DirName is the directory of the metadata log inside one of Kafka's log directories.
const DirName = "__cluster_metadata-0"

const (
	maxBatchBytes                    = 64 << 20 // Kafka writes at most 8 MiB
	snapshotFooter batch.ControlType = 4
)

// fileName matches a segment, named by its first offset, and a snapshot, named by its end offset and epoch.
var fileName = lazyregexp.New(`^(\d{20})(\.log|-\d{10}\.checkpoint)$`)

// Read replays the newest snapshot in dir and the log after it.
func Read(fsys vfs.FS, dir string) (*State, error) {
	entries, err := fsys.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	r := replay{state: newState()}
	var snapshot string
	var segments []string
	for _, e := range entries { // sorted, and the offsets have leading zeros
		m := fileName().FindStringSubmatch(e.Name())
		if m == nil {
			continue
		}
		path := filepath.Join(dir, e.Name())
		if m[2] == ".log" {
			segments = append(segments, path)
		} else if r.next, err = strconv.ParseInt(m[1], 10, 64); err != nil {
			return nil, err
		} else {
			snapshot, segments = path, segments[max(len(segments)-1, 0):] // it covers the older segments
		}
	}
	if snapshot != "" {
		if err := r.applySnapshot(fsys, snapshot); err != nil {
			return nil, fmt.Errorf("%s: %w", snapshot, err)
		}
	}
	for _, path := range segments {
		if r.state.TornBytes, err = eachBatch(fsys, path, r.applyLogBatch); err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
	}
	r.state.End = r.next
	return r.state, nil
}

type replay struct {
	state *State
	next  int64 // the first offset that has not been applied
}

func (r *replay) applySnapshot(fsys vfs.FS, path string) error {
	complete := false
	_, err := eachBatch(fsys, path, func(b batch.Batch) error {
		if !b.Control() {
			return r.applyRecords(b, 0)
		}
		kind, _, err := batch.ParseControl(b)
		complete = kind == snapshotFooter
		return err
	})
	if err == nil && !complete {
		return errors.New("cannot read Kafka's metadata: the snapshot is incomplete")
	}
	return err
}

func (r *replay) applyLogBatch(b batch.Batch) error {
	from := r.next
	r.state.LastWritten = b.MaxTimestamp()
	if b.BaseOffset() > from {
		return fmt.Errorf("offsets %d to %d are missing from Kafka's metadata log", from, b.BaseOffset()-1)
	}
	if r.next = max(from, b.NextOffset()); r.next == from || b.Control() {
		return nil
	}
	r.state.batch = b.BaseOffset()
	return r.applyRecords(b, from)
}

func (r *replay) applyRecords(b batch.Batch, from int64) error {
	records := batch.NewReader(maxBatchBytes)
	defer records.Close()
	if err := records.Reset(b); err != nil {
		return err
	}
	for records.Next() {
		if record := records.Record(); record.Offset >= from {
			if err := r.state.apply(record.Value); err != nil {
				return fmt.Errorf("offset %d: %w", record.Offset, err)
			}
		}
	}
	return records.Err()
}

// eachBatch verifies and visits the batches of a file, and returns how many bytes follow the last complete one.
func eachBatch(fsys vfs.FS, path string, visit func(batch.Batch) error) (left int64, err error) {
	f, err := fsys.OpenFile(path, os.O_RDONLY, 0)
	if err != nil {
		return 0, err
	}
	defer func() { _ = f.Close() }()
	if left, err = f.Size(); err != nil {
		return 0, err
	}
	in := bufio.NewReaderSize(io.NewSectionReader(f, 0, left), 64<<10)
	for b := batch.Batch(nil); left >= batch.HeaderSize; left -= int64(len(b)) {
		header, err := in.Peek(batch.HeaderSize)
		if err != nil {
			return 0, err
		}
		size, ok := batch.PeekSize(header)
		if !ok || size < batch.MinSize || size > maxBatchBytes {
			return 0, fmt.Errorf("invalid batch length in the header that starts %d bytes before the end of the file", left)
		}
		if int64(size) > left {
			break
		}
		b = slices.Grow(b[:0], size)[:size]
		if _, err := io.ReadFull(in, b); err != nil {
			return 0, err
		}
		if err := b.Check(); err != nil {
			return 0, err
		}
		if err := visit(b); err != nil {
			return 0, err
		}
	}
	return left, nil
}
