package replica

import (
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/storage"
)

// removeTopic stops the partitions of a deleted topic. The logs that are not retained are deleted
// in the background.
func (s *Set) removeTopic(t *metadata.Topic) {
	if s.dirs.HasStrayLogOfTopic(t.ID) {
		s.strays.removed.addDeleted(t.ID)
	}
	here, ok := s.byID.get(t.ID)
	if !ok {
		return
	}
	s.byID.remove(t.ID)
	if named, ok := s.byName.get(t.Name); ok && named == here {
		s.byName.remove(t.Name)
	}
	var logs []storage.StartupLog
	for i := range t.Partitions {
		if p := here.partition(int32(i)); p != nil {
			s.stopReplica(p, &metadata.UnknownTopicIDError{ID: t.ID})
			logs = append(logs, storage.StartupLog{TopicPartition: p.topicPartition(), TopicID: t.ID, End: -1})
		}
	}
	if s.retain != nil {
		s.retain(t.ID, logs)
	}
	for _, l := range logs {
		s.removeLog(l.TopicPartition, s.dirs.DeleteLog)
	}
}

// retainFound passes the logs of unknown topics to Options.Retain, which recognizes the topics that
// were deleted while this broker was down. It must run before a topic of the same name is opened.
func (s *Set) retainFound(im *metadata.Image) {
	if s.retain == nil {
		return
	}
	unknown := map[uuid.UUID][]storage.StartupLog{}
	for _, f := range s.dirs.LogsFoundAtStartup() {
		if _, known := im.TopicByID(f.TopicID); !known {
			unknown[f.TopicID] = append(unknown[f.TopicID], f)
		}
	}
	for id, logs := range unknown {
		s.retain(id, logs)
	}
}

// CheckReadable returns an *UndeletingError while an undelete is restoring the partition. Consumers
// may still be running then. If they saw the incomplete log, they would reset their positions.
func (p *Partition) CheckReadable() error { return p.checkReadable(p.role.Load()) }

func (p *Partition) checkReadable(r *role) error {
	if !r.meta.Ingest.AcceptsBatches() {
		return nil
	}
	if restore := metadata.RestoreOf(p.env.incoming.Load()); restore.IsUndelete() && restore.InProgress() &&
		restore.Topics[0].ID == p.TopicID() {
		return &UndeletingError{Topic: p.Topic()}
	}
	return nil
}

// UndeletingError rejects a read from a topic that is being undeleted. Clients retry it.
type UndeletingError struct{ Topic string }

func (e *UndeletingError) Error() string {
	return "topic " + e.Topic + " is being restored, and can be read when the restore is complete"
}
