package storagecmd

import (
	"cmp"
	"fmt"
	"path/filepath"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops/recordops"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/inspect"
)

// export prints the records in a partition directory that have the wanted transaction outcome, in
// the format that `kctl produce --input jsonl` reads. It reports on stderr what else the log
// contains.
func (d *dumper) export(dir string, want inspect.TxnOutcome) error {
	if info, err := vfs.OS().Stat(dir); err == nil && !info.IsDir() {
		return exit.Usagef("specify the partition directory instead of a file, because a transaction may end in another file")
	}
	path, err := filepath.Abs(dir)
	if err != nil {
		return err
	}
	tp := cmp.Or(files.PartitionOfDir(path), files.PartitionOfSuffixedDir(path))
	counts, from, deleted := map[inspect.TxnOutcome]int{}, d.from, false
	if !d.hasFrom { // segments may still contain trimmed records
		if from, err = commitlog.ReadAgreedStartOffline(vfs.OS(), dir); err != nil {
			return err
		}
	}
	corruption, err := inspect.WalkTxnOutcomes(vfs.OS(), dir, func(b batch.Batch, outcome inspect.TxnOutcome) error {
		bad := d.reader.Reset(b)
		for bad == nil && d.reader.Next() {
			r := d.record()
			if r.Offset < from {
				deleted = !d.hasFrom
				continue
			}
			counts[outcome]++
			if outcome != want {
				continue
			}
			r.Topic, r.Partition, r.LeaderEpoch = tp.Topic, tp.Partition, b.LeaderEpoch()
			if err := d.printExported(r); err != nil {
				return err
			}
		}
		if bad = cmp.Or(bad, d.reader.Err()); bad != nil {
			d.bad++
			d.s.Warn("%s: the batch at offset %d cannot be read: %v", dir, b.BaseOffset(), bad)
		}
		return nil
	})
	if err != nil {
		return err
	}
	for _, r := range corruption {
		d.bad++
		omitted := fmt.Sprintf("at most %s (offsets %d to %d)", humanize.Count(r.To-r.From, "record"), r.From, r.To-1)
		if r.To == r.From {
			omitted = "an unknown number of records: " + r.Reason
		}
		d.s.Warn("skipped corrupt data in %s; the output omits %s", filepath.Join(dir, r.File), omitted)
	}
	d.s.Info("%s: %s, %d aborted, %d undecided", dir, humanize.Count(counts[inspect.TxnCommitted], "committed record"),
		counts[inspect.TxnAborted], counts[inspect.TxnUndecided])
	if deleted {
		d.s.Info("records before offset %d (the log start offset) are omitted because they have been deleted; some "+
			"are still on disk, and you can print them with --from 0", from)
	}
	if want != inspect.TxnUndecided && counts[inspect.TxnUndecided] > 0 {
		d.s.Warn("records of transactions that have no commit or abort marker are omitted; use --undecided to print them")
	}
	return nil
}

func (d *dumper) printExported(r *kgo.Record) error {
	line := string(recordops.AppendJSON(nil, r, false))
	if d.s.OutTTY { // redirected output must be byte-exact
		line = ui.EscapeControlChars(line)
	}
	_, err := d.s.Out.WriteString(line + "\n")
	return err
}

// record returns the reader's current record, which is valid until the next one is read.
func (d *dumper) record() *kgo.Record {
	r := d.reader.Record()
	rec := &kgo.Record{Offset: r.Offset, Timestamp: time.UnixMilli(r.Timestamp), Key: r.Key, Value: r.Value}
	for _, h := range r.Headers {
		rec.Headers = append(rec.Headers, kgo.RecordHeader{Key: string(h.Key), Value: h.Value})
	}
	return rec
}
