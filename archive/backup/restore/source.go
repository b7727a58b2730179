package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/karstlog/karst/archive"
	"github.com/karstlog/karst/archive/backup/points"
	"github.com/karstlog/karst/archive/backup/restore/plan"
	"github.com/karstlog/karst/archive/objects"
	"github.com/karstlog/karst/archive/stored"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/private"
)

// backupReader is an open object store, with the one or two backups in it that a restore reads.
type backupReader struct {
	plan.Source
	store objects.Store
	close func()
}

// openStore opens the object store at the URL from, or the cluster's own store if that URL is
// empty.
func (s *Service) openStore(from string) (*backupReader, error) {
	switch {
	case from != "":
		client, err := s.o.Open(from)
		if err != nil {
			return nil, archive.Refusedf("%s cannot be opened: %v", from, err)
		}
		return &backupReader{store: client, close: client.Close}, nil
	case s.o.Store == nil:
		return nil, archive.Refusedf("broker %d has no store: start every broker with the same --store, "+
			"or name the backup's with --from", s.o.Self)
	}
	return &backupReader{store: s.o.Store, close: func() {}}, nil
}

// reopenBackups opens the store and reads the backups of a restore that has already begun.
func (s *Service) reopenBackups(ctx context.Context, r *metadata.Restore) (*backupReader, error) {
	src, err := s.openStore(r.From)
	if err != nil {
		return nil, err
	}
	var c plan.Choice
	c.Point, _ = archive.ParseName(r.Point) // an empty text gives the zero name
	c.Next, _ = archive.ParseName(r.Next)
	if err := src.read(ctx, c, r.UntilMillis); err != nil {
		src.close()
		return nil, err
	}
	return src, nil
}

func (s *backupReader) read(ctx context.Context, c plan.Choice, untilMillis int64) (err error) {
	s.Source = plan.Source{UntilMillis: untilMillis}
	if c.Point != (metadata.ObjectName{}) {
		s.Point, err = points.Read(ctx, s.store, c.Point)
	}
	if c.Next != (metadata.ObjectName{}) && err == nil {
		s.Next, err = points.Read(ctx, s.store, c.Next)
	}
	return err
}

// chooseBackups finds and reads the backups that a request asks for. For the restore of a single
// topic it goes back through older backups until one has the topic, which may have been deleted a
// while ago.
func (s *backupReader) chooseBackups(ctx context.Context, l points.Listing, q private.RestoreRequest) error {
	choices, err := plan.Choices(l.Heads, q)
	if err != nil {
		return refuseUnreadable(l, q, metadata.Stamp{}, err)
	}
	for _, c := range choices {
		if err := s.read(ctx, c, q.AtMs); errors.Is(err, context.DeadlineExceeded) && c != choices[0] {
			return archive.Refusedf("the newest backups lack the topic %s: give a time when it existed with --at", q.Topic)
		} else if err != nil {
			return err
		}
		if t, ok := s.Topic(q.Topic); q.Topic == "" || ok && t.Stored() {
			return refuseUnreadable(l, q, s.Main().Name.Stamp, nil)
		}
	}
	return refuseUnreadable(l, q, metadata.Stamp{}, plan.NoTopic(l.Heads, q))
}

// earlierTopicMillis returns the time of an older backup in which a different topic had the same
// name, or 0 if it finds none. Clients often create a topic again as soon as it is deleted, and
// then the newest backups have the new topic and not the one that the user wants. To stay fast, it
// tries only the backups that are 1, 2, 4, 8 and so on before the chosen one. It skips unreadable
// backups.
func (s *backupReader) earlierTopicMillis(ctx context.Context, heads []archive.PointHead, name string) (millis int64) {
	ctx, cancel := context.WithTimeout(ctx, private.Timeout/4)
	defer cancel()
	chosen, _ := s.Topic(name)
	at := slices.IndexFunc(heads, func(h archive.PointHead) bool { return h.Name == chosen.In.Name })
	for back := 1; at > 0 && back < 2*at; back *= 2 {
		if p, err := points.Read(ctx, s.store, heads[max(0, at-back)].Name); err == nil {
			if t, ok := (plan.Source{Point: p}).Topic(name); ok && t.ID != chosen.ID && t.Stored() {
				return p.TimeMillis
			}
		}
	}
	return 0
}

// refuseUnreadable returns a refusal if one of the unreadable backups may be the one that the
// request means, so that an older backup is not silently restored in its place. If there is no such
// backup, it returns its parameter otherwise, which may be nil.
func refuseUnreadable(l points.Listing, q private.RestoreRequest, chosen metadata.Stamp, otherwise error) error {
	for _, u := range l.Unreadable {
		name := archive.FormatName(u.Name)
		mayBeMeant := u.Name.Compare(chosen) >= 0 && !followsTooLatePoint(l.Heads, u.Name, q.AtMs)
		if q.Point == name || q.Point == "" && mayBeMeant {
			return archive.Refusedf("the backup %s cannot be read (%v): mend that, or name another one", name, u.Err)
		}
	}
	return otherwise
}

// followsTooLatePoint reports whether an older backup than the named one was already made after
// atMillis. If so, the named backup is after atMillis too, even if its own time cannot be read.
func followsTooLatePoint(heads []archive.PointHead, name metadata.ObjectName, atMillis int64) bool {
	for _, h := range heads {
		if atMillis != 0 && h.TimeMillis > atMillis && h.Name.Compare(name.Stamp) < 0 {
			return true
		}
	}
	return false
}

// scanBatches reads a span's batches from the object store, starting at the offset from, and passes
// them to the function each, many at a time. stopped reports that it ended early, at a batch whose
// timestamp is after span.UntilMillis.
func (s *backupReader) scanBatches(
	ctx context.Context, id metadata.PartitionID, span plan.Span, from int64, each func([]byte) error,
) (stopped bool, _ error) {
	if from = max(from, span.Start); from >= span.End {
		return false, nil
	}
	at := stored.Partition{Store: s.store, ID: id}
	catalog, err := at.Catalog(ctx, span.Pointer.Catalog)
	if err != nil {
		return false, err
	}
	if catalog.Start > span.Start || catalog.End != span.End {
		return false, &archive.DamageError{
			Key:    archive.CatalogKey(id, span.Pointer.Catalog),
			Reason: fmt.Sprintf("it does not hold the offsets %d to %d", span.Start, span.End-1),
		}
	}
	for cursor := at.Open(catalog, from); !stopped; {
		batches, err := cursor.Next(ctx)
		if errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return false, err
		}
		if batches, stopped = span.Take(batches); len(batches) > 0 {
			if err := each(batches); err != nil {
				return false, err
			}
		}
	}
	return stopped, nil
}

// checkPieces returns an error if one of a span's pieces is missing or cannot be read. It is for
// tiered records, which a take-over leaves in the object store and does not copy.
func (s *backupReader) checkPieces(ctx context.Context, id metadata.PartitionID, span plan.Span) error {
	catalog, err := stored.Partition{Store: s.store, ID: id}.Catalog(ctx, span.Pointer.Catalog)
	if err != nil {
		return err
	}
	problems, err := points.CheckPieces(ctx, s.store, id, catalog.Pieces[catalog.Find(span.Start):])
	return cmp.Or(err, cmp.Or(problems...))
}
