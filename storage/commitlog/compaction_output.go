package commitlog

import (
	"cmp"
	"errors"
	"os"
	"time"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
)

// outputBufferBytes is how much is written at a time.
const outputBufferBytes = 256 << 10

// outputWriter writes the retained batches of a group of segments to .cleaned files. The output is one segment, or several
// if recompression makes it too large for int32 positions (KAFKA-20036).
type outputWriter struct {
	p      *compactionPass
	group  []*segment
	outs   []*outputSegment
	cur    *outputSegment
	last   batch.Batch // header of the last batch that was read from the old segments
	lastIn int64       // base offset of the segment that held the last batch read
	done   bool        // the output is swapped in, so its files must not be removed
}

// outputSegment is a segment that compaction is writing, with its index and write buffer.
type outputSegment struct {
	segment   *segment
	file      vfs.File // open until the output is in place
	scheduled vfs.File // the same file, with writes passing through the I/O scheduler
	x         *memIndex
	size      int64 // bytes so far, including those in buf
	next      int64 // offset after the last batch
	buf       []byte
	aborted   []files.TxnIndexEntry
}

func newOutputWriter(p *compactionPass, group []*segment) (*outputWriter, error) {
	w := &outputWriter{p: p, group: group, lastIn: -1}
	return w, w.begin(group[0].base)
}

// begin opens the next output file.
func (w *outputWriter) begin(base int64) error {
	dir := w.p.cp.dir()
	o := &outputSegment{segment: newSegment(dir, base), x: newMemIndex(), next: base}
	f, err := dir.fs.OpenFile(o.segment.path+files.SuffixCleaned, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o644)
	if err != nil {
		return err
	}
	o.file, o.scheduled = f, dir.queue.BackgroundFile(f)
	w.outs, w.cur = append(w.outs, o), o
	return nil
}

// add filters the next batch of the old segments and writes what is left of it. base is the base
// offset of the batch's segment.
func (w *outputWriter) add(base int64, b batch.Batch) error {
	w.last, w.lastIn = append(w.last[:0], b[:batch.HeaderSize]...), base
	left, entry, err := w.p.filterBatch(b)
	if err != nil {
		return err
	}
	if len(left) > 0 {
		err = w.write(left)
	}
	if entry != nil { // the transaction index entry goes into the segment with its marker
		w.cur.aborted = append(w.cur.aborted, *entry)
	}
	return err
}

func (w *outputWriter) write(b batch.Batch) error {
	maximum := cmp.Or(w.p.o.maxFile, files.MaxSegmentBytes)
	if o := w.cur; o.size > 0 && (o.size+int64(len(b)) > maximum || b.LastOffset()-o.segment.base > files.MaxRelOffset) {
		if err := w.begin(b.BaseOffset()); err != nil {
			return err
		}
	}
	o := w.cur
	o.x.add(int32(b.LastOffset()-o.segment.base), o.size, len(b), b.MaxTimestamp(), int(w.p.cp.config.Load().IndexIntervalBytes))
	o.buf = append(o.buf, b...)
	o.size += int64(len(b))
	o.next = b.NextOffset()
	if len(o.buf) < outputBufferBytes {
		return nil
	}
	return w.flush(o)
}

func (w *outputWriter) flush(o *outputSegment) error {
	if len(o.buf) == 0 {
		return nil
	}
	n := len(o.buf)
	if _, err := o.scheduled.WriteAt(o.buf, o.size-int64(n)); err != nil {
		return err
	}
	o.buf = o.buf[:0]
	return w.p.countBytes(int64(n), &w.p.stats.Written)
}

// finish completes the files and makes them durable under their temporary names.
func (w *outputWriter) finish() error {
	// After a crash, recovery works out from the output's end offset which old segments it replaces.
	// So the output must reach into the last old segment.
	if len(w.last) > 0 && w.cur.next <= w.lastIn {
		if err := w.write(batch.WithoutRecords(w.last)); err != nil {
			return err
		}
	}
	written := w.modified()
	for _, o := range w.outs {
		if err := w.complete(o, written); err != nil {
			return err
		}
	}
	return nil
}

// modified returns the last modification time of the old segments. Retention uses it for records without a usable
// timestamp.
func (w *outputWriter) modified() time.Time {
	last := int64(0)
	for _, s := range w.group {
		if t, err := s.modified(); err == nil {
			last = max(last, t)
		}
	}
	return time.UnixMilli(last)
}

func (w *outputWriter) complete(o *outputSegment, written time.Time) error {
	if err := w.flush(o); err != nil {
		return err
	}
	o.buf = nil
	o.x.addTime()
	s, fsys := o.segment, w.p.cp.fs()
	s.size.Store(o.size)
	s.hasAborted.Store(len(o.aborted) > 0)
	s.created = written.UnixMilli()
	err := errors.Join(
		vfs.WriteSynced(fsys, s.stem+files.SuffixIndex+files.SuffixCleaned, files.EncodeOffsetIndex(nil, o.x.offsets.view())),
		vfs.WriteSynced(fsys, s.stem+files.SuffixTimeIndex+files.SuffixCleaned, files.EncodeTimeIndex(nil, o.x.times.view())),
	)
	if len(o.aborted) > 0 {
		err = errors.Join(err, vfs.WriteSynced(fsys, s.stem+files.SuffixTxnIndex+files.SuffixCleaned, files.EncodeTxnIndex(nil, o.aborted)))
	}
	if written.UnixMilli() > 0 {
		err = errors.Join(err, fsys.SetModTime(s.path+files.SuffixCleaned, written))
	}
	return errors.Join(err, o.scheduled.Sync())
}

func (w *outputWriter) size() (n int64) {
	for _, o := range w.outs {
		n += o.size
	}
	return n
}

// discardUnused closes and removes the output files unless they were swapped in. The next Open
// removes any that remain.
func (w *outputWriter) discardUnused() {
	if w.done {
		return
	}
	for _, o := range w.outs {
		_ = o.file.Close()
		for _, suffix := range segmentSuffixes() {
			_ = w.p.cp.fs().Remove(o.segment.stem + suffix + files.SuffixCleaned)
		}
	}
}

// segmentSuffixes lists the suffixes of a segment's index files and, last, of its .log file.
func segmentSuffixes() []string {
	return []string{files.SuffixIndex, files.SuffixTimeIndex, files.SuffixTxnIndex, files.SuffixLog}
}
