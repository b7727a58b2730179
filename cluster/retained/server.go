package retained

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/storage"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
)

const (
	// callTimeout limits a call to one broker, and verificationWait limits how long a call waits
	// for a verification.
	callTimeout, verificationWait = 5 * time.Second, time.Second
	readBytes                     = 4 << 20
	// maxUntruncatedName is a length up to which a topic's name appears in full in the directory
	// name of a retained log.
	maxUntruncatedName = 200
)

// API returns the handler for the cluster port.
func (s *Service) API() protocol.API {
	return wire.RetainedLogsRPC.Handler(func(c *protocol.Call, q *wire.PbRetainedRequest) {
		ctx, cancel := context.WithTimeout(c.Ctx(), callTimeout)
		defer cancel()
		wire.RetainedLogsRPC.Reply(c, s.serve(ctx, q))
	})
}

func (s *Service) serve(ctx context.Context, q *wire.PbRetainedRequest) *wire.PbRetainedAnswer {
	a := &wire.PbRetainedAnswer{}
	if err := s.handle(ctx, q, a); err != nil {
		a.Error = strings.ToValidUTF8(err.Error(), "?")
		a.Permanent = files.IsCorrupt(err) || errors.Is(err, storage.ErrNotRetained)
	}
	return a
}

func (s *Service) handle(ctx context.Context, q *wire.PbRetainedRequest, a *wire.PbRetainedAnswer) (err error) {
	select {
	case <-s.ready:
	case <-ctx.Done():
		return errors.New("the broker is still starting")
	}
	if err := s.Replicas.WaitApplied(ctx, q.MetadataIndex); err != nil {
		return fmt.Errorf("the broker has not applied the latest metadata: %w", err)
	}
	switch {
	case q.Action == wire.PbRetainedRequest_LIST:
		a.Logs, err = s.list(ctx, q.Topics)
		return err
	case q.Action == wire.PbRetainedRequest_PURGE:
		return s.purge(ctx, q.Topics)
	case len(q.Topics) != 1:
		return errors.New("the request must name one topic")
	}
	topic, name := idOf(q.Topics[0].Id), q.Topics[0].Name
	switch q.Action {
	case wire.PbRetainedRequest_DESCRIBE:
		return s.describe(ctx, topic, a)
	case wire.PbRetainedRequest_VERIFY, wire.PbRetainedRequest_READ:
		return s.verifyAndRead(ctx, topic, q, a)
	case wire.PbRetainedRequest_SAVE_OFFSETS:
		s.writing.Lock()
		defer s.writing.Unlock()
		a.Saved, err = s.addNotesLocked(ctx, topic, &wire.PbRetainedNotes{Offsets: q.Offsets})
	case wire.PbRetainedRequest_FLUSH_OFFSETS:
		a.Shards, a.OpenProducers, err = s.Groups.SaveDeletedTopicOffsets(ctx, topic, name)
	case wire.PbRetainedRequest_RESTORE_OFFSETS:
		err = s.Groups.RestoreOffsets(ctx, topic, name, q.Offsets)
	case wire.PbRetainedRequest_ASSIGNED_GROUPS:
		for _, id := range s.Groups.GroupsAssignedToTopic(name) {
			a.Groups = append(a.Groups, []byte(id))
		}
	default:
		err = fmt.Errorf("the action %d is not supported", q.Action)
	}
	return err
}

// list returns the logs of the topics that have one of the given names or ids, or of all topics.
func (s *Service) list(ctx context.Context, topics []*wire.PbRetainedRequest_Topic) ([]*wire.PbRetainedLog, error) {
	logs, err := s.o.Dirs.RetainedLogs(ctx, uuid.UUID{})
	names, ids := map[string]bool{}, map[uuid.UUID]bool{}
	for _, t := range topics {
		names[t.Name[:min(len(t.Name), maxUntruncatedName)]], ids[idOf(t.Id)] = true, true
	}
	return s.records(slices.DeleteFunc(logs, func(l *storage.RetainedLog) bool {
		return len(topics) > 0 && !ids[l.TopicID] && !names[l.Topic[:min(len(l.Topic), maxUntruncatedName)]]
	})), err
}

// records describes logs. It omits a log without a valid record, which therefore counts as lost.
func (s *Service) records(logs []*storage.RetainedLog) (records []*wire.PbRetainedLog) {
	grace, undeleted := s.o.Grace(), undeletedTopic(s.o.Image())
	for _, l := range logs {
		if r, err := readRecord(l); err == nil && l.TopicID != undeleted {
			r.Bytes, r.DeletedMillis, r.LeftMillis = l.Bytes, l.DeletedAt().UnixMilli(), l.ExpiresIn(grace).Milliseconds()
			records = append(records, r)
		}
	}
	return records
}

func (s *Service) describe(ctx context.Context, topic uuid.UUID, a *wire.PbRetainedAnswer) error {
	s.noteOutcomes(ctx)
	logs, err := s.logsOf(ctx, topic)
	a.Logs, a.FreeBytes = s.records(logs), s.o.Dirs.SpaceForRestore()
	if len(logs) > 0 {
		a.Notes, err = readNotes(logs[0])
	}
	return err
}

// purge erases deleted topics. The user was authorized by their names, so a log is erased only if
// its name matches too.
func (s *Service) purge(ctx context.Context, topics []*wire.PbRetainedRequest_Topic) error {
	var ids []uuid.UUID
	strays := s.o.Dirs.StrayLogs()
	for _, t := range topics {
		id := idOf(t.Id)
		logs, err := s.logsOf(ctx, id)
		if err != nil {
			return err
		}
		_, exists := s.o.Image().TopicByID(id)
		otherLog := func(l *storage.RetainedLog) bool { return !isNamed(l.Topic, t.Name) }
		otherStray := func(l storage.StrayLog) bool { return l.TopicID == id && !isNamed(l.Topic, t.Name) }
		if exists || slices.ContainsFunc(logs, otherLog) || slices.ContainsFunc(strays, otherStray) {
			return fmt.Errorf("the topic with id %s is not a deleted topic named %s", id, t.Name)
		}
		ids = append(ids, id)
	}
	return s.o.Dirs.PurgeTopics(ctx, ids)
}

// isNamed reports whether the topic name in a directory name, which may be truncated, matches a
// topic.
func isNamed(inDir, topic string) bool {
	return inDir == topic || len(inDir) > maxUntruncatedName && strings.HasPrefix(topic, inDir)
}

// verification is the verification of one log. Its other fields are valid once done is closed.
type verification struct {
	done       chan struct{}
	ends       commitlog.ShutdownState
	localStart int64
	err        error
}

// verifyAndRead verifies a log, and reads from it if the request is a READ. A read needs the
// verification too, because the broker may have restarted since the restore was planned. Verifying
// can take longer than a call may. The response is then marked as busy, and the caller repeats the
// call.
func (s *Service) verifyAndRead(ctx context.Context, topic uuid.UUID, q *wire.PbRetainedRequest,
	a *wire.PbRetainedAnswer,
) error {
	logs, err := s.logsOf(ctx, topic)
	i := slices.IndexFunc(logs, func(l *storage.RetainedLog) bool { return l.Partition == q.Partition })
	if err != nil {
		return err
	} else if i < 0 {
		return storage.ErrNotRetained
	}
	log := logs[i]
	record, err := readRecord(log)
	if err != nil {
		return errors.Join(storage.ErrNotRetained, err)
	}
	c := s.beginVerification(log, record.Start)
	select {
	case <-c.done:
		s.verifications.Delete(log)
	case <-time.After(verificationWait):
		a.Busy = true
		return nil
	}
	switch {
	case c.err != nil:
		return c.err
	case q.Action == wire.PbRetainedRequest_READ && c.ends.End < q.Before:
		return fmt.Errorf("%w: it ends at offset %d instead of %d", storage.ErrNotRetained, c.ends.End, q.Before)
	case q.Action == wire.PbRetainedRequest_READ:
		a.Batches, err = log.Read(ctx, q.From, q.Before, readBytes)
		return err
	}
	a.Logs = []*wire.PbRetainedLog{{
		Start: c.ends.Start, LocalStart: c.localStart, End: c.ends.End, LeaderEpoch: c.ends.Epoch, Bytes: c.ends.Size,
	}}
	return nil
}

// beginVerification returns the running verification of a log, and starts it if there is none.
func (s *Service) beginVerification(log *storage.RetainedLog, start int64) *verification {
	stored, running := s.verifications.LoadOrStore(log, &verification{done: make(chan struct{})})
	c := stored.(*verification)
	if !running {
		s.verifiers.Go(func(ctx context.Context) {
			defer close(c.done)
			c.ends, c.localStart, c.err = log.Verify(ctx, start)
		})
	}
	return c
}
