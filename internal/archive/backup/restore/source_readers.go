package restore

import (
	"context"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/backup/backupstore"
	"github.com/karstlog/karst/internal/archive/backup/restore/plan"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/producer"
)

// logReader reads the logs that a restore ingests. *backupReader and retainedReader implement it.
type logReader interface {
	RangesOf(topic uuid.UUID, partition int32) plan.PartitionRanges
	CommitMarkers(part plan.PartitionRanges, producers []producer.Info, nowMillis int64) []batch.Batch
	scanBatches(ctx context.Context, id metadata.PartitionID, span plan.IngestSpan, from int64, v visitor) error
}

// logs returns the reader of the restore's logs, or nil if its backup has not been read yet.
func (a *attempt) logs() logReader {
	if a.initial.IsUndelete() {
		return retainedReader{plan.RetainedLogSource{Restore: a.initial}, a.o.Retained}
	} else if src := a.source.Load(); src != nil {
		return src
	}
	return nil
}

// backupReader is an open object store, with the one or two backups in it that a restore reads.
type backupReader struct {
	plan.SourceBackups
	store   objstore.Store
	close   func()
	partial bool // the restore skips lost objects
}

// openStore opens the object store at the URL from, or the cluster's own store if that URL is
// empty.
func (s *Service) openStore(from string) (*backupReader, error) {
	switch {
	case from != "":
		client, err := s.o.Open(from)
		if err != nil {
			return nil, archive.Rejectedf("%s cannot be opened: %v", from, err)
		}
		return &backupReader{store: client, close: client.Close}, nil
	case s.o.Store == nil:
		return nil, archive.Rejectedf("broker %d has no object store; start every broker with the same --store, or "+
			"specify the backup's object store with --from", s.o.Self)
	}
	return &backupReader{store: s.o.Store, close: func() {}}, nil
}

// reopenBackups opens the store and reads the backups of a restore that has already begun.
func (s *Service) reopenBackups(ctx context.Context, r *metadata.Restore) (*backupReader, error) {
	src, err := s.openStore(r.From)
	if err != nil {
		return nil, err
	}
	var c plan.BackupChoice
	c.Base, _ = archive.ParseObjectName(r.Backup) // an empty text gives the zero name
	c.Next, _ = archive.ParseObjectName(r.NextBackup)
	src.partial = r.SkipUnreadable
	if _, err := src.read(ctx, c, r.UntilMillis); err != nil {
		src.close()
		return nil, err
	}
	return src, nil
}

// read reads the backups of a choice. After an error it returns the name of the one that has
// failed.
func (s *backupReader) read(ctx context.Context, c plan.BackupChoice, untilMillis int64) (_ metadata.ObjectName, err error) {
	s.SourceBackups = plan.SourceBackups{UntilMillis: untilMillis}
	if c.Base != (metadata.ObjectName{}) {
		if s.Base, err = backupstore.Read(ctx, s.store, c.Base); err != nil {
			return c.Base, err
		}
	}
	if c.Next != (metadata.ObjectName{}) {
		s.Next, err = backupstore.Read(ctx, s.store, c.Next)
	}
	return c.Next, err
}
