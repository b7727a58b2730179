package retained

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/storage"
)

// The files in the directory of a retained log.
const (
	recordFile = "karst.deleted" // a wire.PbRetainedLog
	notesFile  = "karst.notes"   // a wire.PbRetainedNotes, only in the broker's first log of the topic
)

// maxPartitions bounds the memory that a corrupt record can make a broker allocate.
const maxPartitions = 1 << 24

// Retain implements replica.Options.Retain. It retains the logs of a topic whose deletion this
// process has applied. A topic that is merely absent from the metadata does not count as deleted,
// because it may have been lost in a metadata rollback. The caller removes the logs that are not
// retained.
func (s *Service) Retain(topic uuid.UUID, logs []storage.StartupLog) {
	d := s.o.Observer.deletionOf(topic)
	if d == nil || s.o.Grace() == 0 {
		return
	}
	logs = slices.DeleteFunc(slices.Clone(logs), func(l storage.StartupLog) bool {
		return int(l.Partition) >= len(d.topic.Partitions)
	})
	records, empty := make([]*wire.PbRetainedLog, len(logs)), true
	for i, l := range logs {
		records[i] = s.recordOf(d, l)
		empty = empty && records[i].Empty
	}
	if empty && len(logs) == len(d.topic.Partitions) {
		return
	}
	for i, l := range logs {
		content, err := proto.Marshal(records[i])
		if err == nil {
			err = s.o.Dirs.DeleteAndRetain(l.TopicPartition, recordFile, content)
		}
		if err != nil {
			s.o.Logger.Info("cannot retain the log of a deleted topic",
				"topic", l.Topic, "partition", l.Partition, "err", err)
		}
	}
	if empty {
		s.mu.Lock()
		s.mu.maybeEmpty = append(s.mu.maybeEmpty, &wire.PbRetainedRequest_Topic{Id: topic[:], Name: d.topic.Name})
		s.mu.Unlock()
	}
}

func (s *Service) recordOf(d *deletion, l storage.StartupLog) *wire.PbRetainedLog {
	first := &d.topic.Partitions[0]
	r := &wire.PbRetainedLog{
		TopicId: d.topic.ID[:], Topic: d.topic.Name, Partitions: int32(len(d.topic.Partitions)),
		ReplicationFactor: int32(len(first.Replicas) - len(first.Adding)), Settings: d.settings, MetadataIndex: d.before,
		Partition: l.Partition, Role: d.roleOf(s.self, l.Partition),
		LeaderEpoch: int32(d.topic.Partitions[l.Partition].LeaderEpoch),
		Start:       l.Start, End: max(l.End, l.Start), Empty: l.End == l.Start,
	}
	intact := s.o.LogsIntact(d.topic.Name)
	if log, open := s.o.Dirs.Get(l.TopicPartition); open {
		r.Start, r.LocalStart, r.End = log.Start(), log.LocalStart(), log.End()
		r.Empty, intact = r.Start == r.End, log.IncompleteMark().Causes == 0
	}
	if !intact {
		r.Role = wire.PbRetainedLog_OUT_OF_SYNC
	}
	return r
}

// dropEmptyTopics deletes the logs of the topics that are empty on all brokers. A broker retains
// empty logs if it does not have all partitions, because a restore must distinguish an empty
// partition from a lost one. If a broker does not respond, the logs stay until they expire.
func (s *Service) dropEmptyTopics(ctx context.Context) {
	s.mu.Lock()
	topics := s.mu.maybeEmpty
	s.mu.maybeEmpty = nil
	s.mu.Unlock()
	if len(topics) == 0 {
		return
	}
	responses, failed := s.callAllBrokers(ctx, &wire.PbRetainedRequest{Action: wire.PbRetainedRequest_LIST, Topics: topics})
	if len(failed) > 0 {
		return
	}
	used := map[uuid.UUID]bool{}
	for _, t := range topicsOf(responses) {
		used[t.ID] = true
	}
	for _, t := range topics {
		if id := idOf(t.Id); !used[id] {
			_ = s.o.Dirs.DeleteRetainedLogs(ctx, id, "the topic was empty") // after an error, the logs expire
		}
	}
}

// noteOutcomes writes the outcomes of transactions that the MetadataObserver has collected.
func (s *Service) noteOutcomes(ctx context.Context) {
	s.writing.Lock()
	defer s.writing.Unlock()
	byTopic := map[uuid.UUID][]*wire.PbRetainedTxn{}
	for _, x := range s.o.Observer.take(s.Replicas.Image().Index()) {
		byTopic[x.topic] = append(byTopic[x.topic], x.txn)
	}
	for topic, txns := range byTopic {
		if _, err := s.addNotesLocked(ctx, topic, &wire.PbRetainedNotes{Txns: txns}); err != nil && ctx.Err() == nil {
			s.o.Logger.Warn("cannot save the outcome of a transaction with the retained logs of a deleted topic",
				"id", topic, "err", err)
		}
	}
}

// addNotesLocked adds to the notes of a topic. It reports whether this broker retains the topic.
func (s *Service) addNotesLocked(ctx context.Context, topic uuid.UUID, more *wire.PbRetainedNotes) (bool, error) {
	logs, err := s.logsOf(ctx, topic)
	if len(logs) == 0 {
		return false, err
	}
	notes, err := readNotes(logs[0])
	if err != nil {
		return false, err
	}
	content, err := proto.Marshal(mergeNotes(notes, more))
	if err == nil {
		err = logs[0].WriteFile(notesFile, content)
	}
	return err == nil, err
}

// logsOf returns this broker's retained logs of a topic, in the order of their partitions.
func (s *Service) logsOf(ctx context.Context, topic uuid.UUID) ([]*storage.RetainedLog, error) {
	if topic.IsZero() {
		return nil, errors.New("the request has no topic id")
	}
	logs, err := s.o.Dirs.RetainedLogs(ctx, topic)
	slices.SortFunc(logs, func(a, b *storage.RetainedLog) int { return cmp.Compare(a.Partition, b.Partition) })
	return logs, err
}

func readNotes(l *storage.RetainedLog) (*wire.PbRetainedNotes, error) {
	notes := &wire.PbRetainedNotes{}
	return notes, readFile(l, notesFile, notes)
}

// readRecord returns what was stored with a log at the deletion.
func readRecord(l *storage.RetainedLog) (*wire.PbRetainedLog, error) {
	r := &wire.PbRetainedLog{}
	err := readFile(l, recordFile, r)
	if err == nil && (idOf(r.TopicId) != l.TopicID || r.Partition != l.Partition || r.Partition >= r.Partitions ||
		r.Partitions > maxPartitions) {
		err = fmt.Errorf("the file %s of %s is missing or corrupt", recordFile, l.TopicPartition)
	}
	return r, err
}

// readFile leaves m empty if the file does not exist.
func readFile(l *storage.RetainedLog, name string, m proto.Message) error {
	content, err := l.ReadFile(name)
	if err == nil {
		err = proto.Unmarshal(content, m)
	}
	if err != nil {
		return fmt.Errorf("cannot read the file %s of %s: %w", name, l.TopicPartition, err)
	}
	return nil
}

func idOf(b []byte) (id uuid.UUID) {
	copy(id[:], b)
	return id
}
