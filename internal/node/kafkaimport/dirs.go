package kafkaimport

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/inspect"
)

// usageHistory records whether Kafka, Karst or both have used a broker's log directories. Only the
// metadata of the program that ran last describes the directories correctly.
type usageHistory int8

const (
	kafkaOnly       usageHistory = iota // only Kafka has used them, or nothing has
	karstLast                           // Karst ran last, perhaps after Kafka
	kafkaAfterKarst                     // Kafka has run after Karst
)

func readHistory(fsys vfs.FS, dirs []string) (usageHistory, error) {
	h := kafkaOnly
	for _, dir := range dirs {
		start, err := fsys.Stat(filepath.Join(dir, dirstate.StartupRecordFile))
		if err != nil { // opening the directories reports a broken disk
			continue
		}
		again, err := kafkaRanSince(fsys, dir, start)
		if again || err != nil {
			return kafkaAfterKarst, err
		}
		h = karstLast
	}
	return h, nil
}

// kafkaRanSince reports whether Kafka has used the directory since Karst last started. The evidence
// is a checkpoint that Kafka writes every few seconds, and which does not have Karst's checksum.
// Such a file can also date from before Karst started, if Karst was killed before it wrote its own.
func kafkaRanSince(fsys vfs.FS, dir string, start fs.FileInfo) (bool, error) {
	path := filepath.Join(dir, files.HighWatermarkFile)
	info, err := fsys.Stat(path)
	if err != nil {
		return false, nil
	}
	b, err := files.ReadIfExists(fsys, path)
	if err != nil || bytes.Contains(b, []byte(files.CheckpointChecksumKey)) {
		return false, nil
	}
	if offsets, err := files.ReadCheckpoint(fsys, path); err != nil || len(offsets) == 0 {
		return false, nil // corrupt, and not Kafka's
	}
	if info.ModTime().After(start.ModTime()) {
		return true, nil
	}
	// A copy of the directory may have lost the modification times. A shutdown marker that Karst
	// did not write is evidence too.
	if _, err := fsys.Stat(filepath.Join(dir, dirstate.KafkaCleanShutdownFile)); err != nil {
		return false, nil
	}
	last, err := dirstate.Read(fsys, dir)
	return err == nil && !last.Shutdown.Clean, err
}

// findInDirs returns the path of a name in the first directory that has it.
func findInDirs(fsys vfs.FS, dirs []string, name string) (string, bool) {
	for _, dir := range dirs {
		path := filepath.Join(dir, name)
		if _, err := fsys.Stat(path); !errors.Is(err, fs.ErrNotExist) {
			return path, true
		}
	}
	return "", false
}

// checkKafkaStopped returns an error if a running Kafka has locked one of the directories. Karst's own
// lock would not detect that, because the two kinds of file lock do not conflict.
func checkKafkaStopped(fsys vfs.FS, dirs []string) error {
	for _, dir := range dirs {
		if hasRecordLock(fsys, filepath.Join(dir, ".lock")) {
			return fmt.Errorf("%s is in use by a running broker; stop Kafka first (%w)", dir, vfs.ErrLocked)
		}
	}
	return nil
}

// strays lists the partition directories that Kafka has marked as stray.
func (o Options) strays() (paths []string) {
	for _, dir := range o.Config.LogDirs {
		entries, _ := o.FS.ReadDir(dir) // the scan has reported errors
		for _, e := range entries {
			if _, kind := files.ParseDirName(e.Name()); kind == files.DirSuffixStray && e.IsDir() {
				paths = append(paths, filepath.Join(dir, e.Name()))
			}
		}
	}
	return paths
}

func (p *Plan) planDirs() error {
	if strays := p.o.strays(); len(strays) > 0 {
		p.note("these stray logs are neither imported nor deleted: %s", joinNames(strays))
	}
	for _, dir := range p.o.Config.LogDirs {
		if data := filepath.Clean(p.o.Config.Data); len(p.logs) > 0 && strings.HasPrefix(data, filepath.Clean(dir)+"/") {
			p.note("Kafka cannot start while %s is inside its log directory; move %[1]s elsewhere before rolling "+
				"back to Kafka", data)
		}
	}
	return nil
}

// copyingFile marks a log directory into which `kctl storage import` has not finished copying.
const copyingFile = "karst.copying"

// MarkCopyInProgress marks a log directory as incomplete, so that no broker imports half a copy.
// done removes the mark.
func MarkCopyInProgress(fsys vfs.FS, dir string) (done func() error, err error) {
	path := filepath.Join(dir, copyingFile)
	return func() error {
		if err := fsys.SyncDir(dir); err != nil {
			return err
		}
		return errors.Join(fsys.Remove(path), fsys.SyncDir(dir))
	}, vfs.WriteAtomic(fsys, path, nil)
}

// IncludesPartition reports whether a copy of the directories needs the log of a partition.
func (p *Plan) IncludesPartition(tp files.TopicPartition) bool {
	_, planned := slices.BinarySearchFunc(p.logs, tp, func(l partitionLog, tp files.TopicPartition) int { return l.Compare(tp) })
	return planned && (tp.Topic != txnTopic || p.history != karstLast)
}

// PrepareLog prepares the log of a partition, or a copy of it, for use by Karst.
func (p *Plan) PrepareLog(dir string) error {
	if p.history != kafkaAfterKarst {
		return nil
	}
	return inspect.RestoreLeaderEpochOrder(p.o.FS, dir)
}
