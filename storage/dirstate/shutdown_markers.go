package dirstate

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
)

// The clean shutdown markers of a log directory. Karst also writes Kafka's, so that Kafka can skip recovery.
const (
	CleanShutdownFile      = "karst.cleanshutdown"
	KafkaCleanShutdownFile = ".kafka_cleanshutdown"
)

// HasJournalFileList reports whether the entries of a log directory include the list of a journal's
// files. That list is a directory with the name CleanShutdownFile.
func HasJournalFileList(entries []fs.DirEntry) bool {
	return slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() == CleanShutdownFile && e.IsDir() })
}

// kafkaShutdownContent is the content of Kafka's clean shutdown marker, with an unknown broker epoch.
const kafkaShutdownContent = `{"version":0,"brokerEpoch":-1}`

// LastShutdown describes how the last run ended. The zero value means a crash.
type LastShutdown struct {
	Clean bool
	// Logs has the cleanly closed logs. It is nil if only Kafka's shutdown marker exists, which covers
	// all logs without listing them.
	Logs map[files.TopicPartition]ClosedLog
}

// ClosedLog is one log as a clean shutdown left it.
type ClosedLog struct {
	ID   uuid.UUID
	Ends commitlog.ShutdownState
}

// shutdownRecord is the content of Karst's clean shutdown marker.
type shutdownRecord struct {
	incarnation  uuid.UUID // the run that shut down; if karst.start names another, a later run crashed
	boot         string
	rootFilesSum uint32 // see rootFilesChecksum; it no longer matches if Kafka has run here since
	logs         map[files.TopicPartition]ClosedLog
}

func (r shutdownRecord) encode() []byte {
	var b strings.Builder
	fmt.Fprintf(&b, "%s 1\nincarnation %s\nboot %s\nroots %08x\n",
		CleanShutdownFile, r.incarnation, strconv.Quote(r.boot), r.rootFilesSum)
	for _, tp := range slices.SortedFunc(maps.Keys(r.logs), files.TopicPartition.Compare) {
		l := r.logs[tp]
		fmt.Fprintf(&b, "log %s %d %s %d %d %d %d %d %d\n", tp.Topic, tp.Partition, l.ID,
			l.Ends.Start, l.Ends.End, l.Ends.HighWatermark, l.Ends.Stable, l.Ends.Epoch, l.Ends.Size)
	}
	return withChecksum(b.String())
}

func parseShutdownRecord(b []byte) (shutdownRecord, error) {
	text, err := verifyChecksum(b)
	if err != nil {
		return shutdownRecord{}, err
	}
	r := shutdownRecord{logs: map[files.TopicPartition]ClosedLog{}}
	f := lineParser{rest: text}
	f.field(CleanShutdownFile, func(s string) error { return expect(s, "1") })
	f.field("incarnation", func(s string) (err error) { r.incarnation, err = files.ParseUUID(s); return err })
	f.field("boot", func(s string) (err error) { r.boot, err = strconv.Unquote(s); return err })
	f.field("roots", func(s string) error {
		n, err := strconv.ParseUint(s, 16, 32)
		r.rootFilesSum = uint32(n)
		return err
	})
	for f.rest != "" && f.err == nil {
		f.field("log", r.addLog)
	}
	return r, f.err
}

func (r *shutdownRecord) addLog(line string) error {
	w := strings.Split(line, " ")
	if len(w) != 9 || !files.ValidTopic(w[0]) {
		return fmt.Errorf("invalid entry for a log: %.60q", line)
	}
	id, err := uuid.Parse(w[2])
	errs := []error{err}
	num := func(i, bits int) int64 {
		n, err := strconv.ParseInt(w[i], 10, bits)
		errs = append(errs, err)
		return n
	}
	tp := files.TopicPartition{Topic: strings.Clone(w[0]), Partition: int32(num(1, 32))}
	r.logs[tp] = ClosedLog{id, commitlog.ShutdownState{
		Start: num(3, 64), End: num(4, 64), HighWatermark: num(5, 64), Stable: num(6, 64), Epoch: int32(num(7, 32)), Size: num(8, 64),
	}}
	return errors.Join(errs...)
}

// readShutdown determines how the last run ended. Karst's marker counts if it is intact, belongs to the last run and
// matches the checkpoints. Kafka's marker counts only where Karst never ran. Anything else is a crash.
func readShutdown(fsys vfs.FS, dir string, start *StartupRecord, logger *slog.Logger) (LastShutdown, error) {
	b, err := files.Read(fsys, filepath.Join(dir, CleanShutdownFile), files.MaxCheckpointBytes)
	if errors.Is(err, fs.ErrNotExist) && start == nil {
		_, err := fsys.Stat(filepath.Join(dir, KafkaCleanShutdownFile))
		if errors.Is(err, fs.ErrNotExist) {
			return LastShutdown{}, nil
		}
		return LastShutdown{Clean: err == nil}, err
	}
	if errors.Is(err, fs.ErrNotExist) {
		return LastShutdown{}, nil
	}
	if err != nil {
		return LastShutdown{}, err
	}
	stop, perr := parseShutdownRecord(b)
	roots, err := rootFilesChecksum(fsys, dir)
	if err != nil {
		return LastShutdown{}, err
	}
	if perr != nil || start == nil || stop.incarnation != start.Incarnation || stop.rootFilesSum != roots {
		logger.Warn("clean shutdown marker is invalid; recovering the logs", "dir", dir, "err", perr)
		return LastShutdown{}, nil
	}
	return LastShutdown{true, stop.logs}, nil
}

// rootFilesChecksum returns a checksum of those files in the log directory's root that Kafka
// rewrites at each shutdown.
func rootFilesChecksum(fsys vfs.FS, dir string) (uint32, error) {
	sum := uint32(0)
	for _, name := range []string{files.RecoveryPointFile, files.HighWatermarkFile, files.LogStartFile, KafkaCleanShutdownFile} {
		b, err := files.Read(fsys, filepath.Join(dir, name), files.MaxCheckpointBytes)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return 0, err
		}
		sum = crc32.Update(sum, crc32.MakeTable(crc32.Castagnoli), fmt.Appendf(b, "%d", len(b)))
	}
	return sum, nil
}

// RemoveShutdownMarkers removes Karst's and Kafka's clean shutdown markers, durably.
func RemoveShutdownMarkers(fsys vfs.FS, dir string) error {
	for _, name := range []string{CleanShutdownFile, KafkaCleanShutdownFile} {
		if err := fsys.Remove(filepath.Join(dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return fsys.SyncDir(dir)
}

// WriteShutdownMarkers records that this run has shut down cleanly. The markers must be the last
// files that the run writes.
func WriteShutdownMarkers(fsys vfs.FS, dir string, run *StartupRecord, logs map[files.TopicPartition]ClosedLog) error {
	if err := vfs.WriteAtomic(fsys, filepath.Join(dir, KafkaCleanShutdownFile), []byte(kafkaShutdownContent)); err != nil {
		return err
	}
	return writeShutdownRecord(fsys, dir, run, logs)
}

func writeShutdownRecord(fsys vfs.FS, dir string, run *StartupRecord, logs map[files.TopicPartition]ClosedLog) error {
	roots, err := rootFilesChecksum(fsys, dir)
	if err != nil {
		return err
	}
	r := shutdownRecord{incarnation: run.Incarnation, boot: run.Boot, rootFilesSum: roots, logs: logs}
	return vfs.WriteAtomic(fsys, filepath.Join(dir, CleanShutdownFile), r.encode())
}
