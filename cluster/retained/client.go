package retained

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/util/uuid"
)

// offsetsPerCall bounds the size of a call with offsets.
const offsetsPerCall = 10_000

// LostError means that a retained log is gone or corrupt.
type LostError struct{ error }

// BrokerErrors holds the error of each broker that has not responded successfully.
type BrokerErrors map[metadata.BrokerID]error

// IDs returns the brokers in order.
func (s BrokerErrors) IDs() []metadata.BrokerID { return slices.Sorted(maps.Keys(s)) }

// Err returns the error of the first broker, or nil.
func (s BrokerErrors) Err() error {
	if len(s) == 0 {
		return nil
	}
	return s[s.IDs()[0]]
}

type responses map[metadata.BrokerID]*wire.PbRetainedAnswer

// callBroker calls one broker, which may be this one. It repeats the call while the broker is busy.
func (s *Service) callBroker(ctx context.Context, to metadata.BrokerID, q *wire.PbRetainedRequest,
) (a *wire.PbRetainedAnswer, err error) {
	for err == nil && (a == nil || a.Busy) {
		limited, cancel := context.WithTimeout(ctx, callTimeout)
		if to == s.self {
			a, err = s.serve(limited, q), ctx.Err()
		} else {
			a, err = wire.RetainedLogsRPC.Call(limited, s.o.Peers, to, q)
		}
		cancel()
	}
	switch {
	case err != nil:
		return nil, fmt.Errorf("broker %d did not respond: %v", to, err)
	case a.Permanent:
		return nil, LostError{fmt.Errorf("broker %d: %s", to, a.Error)}
	case a.Error != "":
		return nil, fmt.Errorf("broker %d: %s", to, a.Error)
	}
	return a, nil
}

// callAllBrokers calls all brokers. Each of them first applies the metadata that this broker has.
// Brokers of the previous release are omitted, because they retain nothing.
func (s *Service) callAllBrokers(ctx context.Context, q *wire.PbRetainedRequest) (responses, BrokerErrors) {
	im, levels := s.o.Image(), s.o.Levels()
	q.MetadataIndex = im.Index()
	all, failed := responses{}, BrokerErrors{}
	var mu sync.Mutex
	var calls sync.WaitGroup
	for _, b := range im.Brokers() {
		if level := levels[b.ID]; level != metadata.UnknownLevel && level < metadata.UndeleteLevel {
			continue
		}
		calls.Go(func() {
			a, err := (*wire.PbRetainedAnswer)(nil), fmt.Errorf("broker %d is down", b.ID)
			if !b.Fenced || b.ID == s.self {
				a, err = s.callBroker(ctx, b.ID, q)
			}
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				failed[b.ID] = err
			} else {
				all[b.ID] = a
			}
		})
	}
	calls.Wait()
	return all, failed
}

func request(action wire.PbRetainedRequest_Action, id uuid.UUID, name string) *wire.PbRetainedRequest {
	return &wire.PbRetainedRequest{Action: action, Topics: []*wire.PbRetainedRequest_Topic{{Id: id[:], Name: name}}}
}

// List returns the deleted topics that have one of the given names or ids, or all of them, ordered
// by name and time.
func (s *Service) List(ctx context.Context, wanted []string) ([]*DeletedTopic, BrokerErrors) {
	q := &wire.PbRetainedRequest{Action: wire.PbRetainedRequest_LIST}
	for _, name := range wanted {
		id, _ := uuid.Parse(name) // zero if the string is a name and not an id
		q.Topics = append(q.Topics, &wire.PbRetainedRequest_Topic{Id: id[:], Name: name})
	}
	all, failed := s.callAllBrokers(ctx, q)
	return slices.DeleteFunc(topicsOf(all), func(t *DeletedTopic) bool {
		return len(wanted) > 0 && !slices.Contains(wanted, t.Name) && !slices.Contains(wanted, t.ID.String())
	}), failed
}

// Describe returns a deleted topic with its notes and the brokers' free space, or nil.
func (s *Service) Describe(ctx context.Context, id uuid.UUID) (*DeletedTopic, BrokerErrors) {
	all, failed := s.callAllBrokers(ctx, request(wire.PbRetainedRequest_DESCRIBE, id, ""))
	topics := topicsOf(all)
	if len(topics) == 0 {
		return nil, failed
	}
	t := topics[0]
	t.FreeBytes = map[metadata.BrokerID]int64{}
	for broker, a := range all {
		t.Notes, t.FreeBytes[broker] = mergeNotes(t.Notes, a.Notes), a.FreeBytes
	}
	return t, failed
}

// Verify checks every batch of a broker's retained log, and describes the readable part. The
// result's Bytes may include records below its Start. localStart is above Start if some records are
// only in the object store.
func (s *Service) Verify(ctx context.Context, broker metadata.BrokerID, id metadata.PartitionID,
) (_ metadata.UndeletedLog, localStart int64, _ error) {
	q := request(wire.PbRetainedRequest_VERIFY, id.Topic, "")
	q.Partition = id.Partition
	a, err := s.callBroker(ctx, broker, q)
	if err != nil || len(a.Logs) != 1 {
		return metadata.UndeletedLog{}, 0, errors.Join(err, fmt.Errorf("cannot verify the log on broker %d", broker))
	}
	l := a.Logs[0]
	return metadata.UndeletedLog{
		Broker: broker, Start: l.Start, End: l.End, LastEpoch: metadata.LeaderEpoch(l.LeaderEpoch), Bytes: l.Bytes,
	}, l.LocalStart, nil
}

// Read returns the next batches of a broker's retained log in the offset range [from, before), or
// none if no record is left in that range.
func (s *Service) Read(ctx context.Context, broker metadata.BrokerID, id metadata.PartitionID, from, before int64,
) ([]byte, error) {
	q := request(wire.PbRetainedRequest_READ, id.Topic, "")
	q.Partition, q.From, q.Before = id.Partition, from, before
	a, err := s.callBroker(ctx, broker, q)
	return a.GetBatches(), err
}

// Purge erases deleted topics, given by id and name, on all brokers that respond.
func (s *Service) Purge(ctx context.Context, topics map[uuid.UUID]string) BrokerErrors {
	q := &wire.PbRetainedRequest{Action: wire.PbRetainedRequest_PURGE}
	for id, name := range topics {
		q.Topics = append(q.Topics, &wire.PbRetainedRequest_Topic{Id: id[:], Name: name})
	}
	_, failed := s.callAllBrokers(ctx, q)
	return failed
}

// SaveOffsets stores the committed offsets of a deleted topic with its retained logs. It fails if
// no broker has stored them, and a broker that may have logs has not responded.
func (s *Service) SaveOffsets(ctx context.Context, topic uuid.UUID, offsets []*wire.PbRetainedOffset) error {
	if s.o.Grace() == 0 {
		return nil
	}
	for some := range slices.Chunk(offsets, offsetsPerCall) {
		q := request(wire.PbRetainedRequest_SAVE_OFFSETS, topic, "")
		q.Offsets = some
		all, failed := s.callAllBrokers(ctx, q)
		if !slices.ContainsFunc(slices.Collect(maps.Values(all)), (*wire.PbRetainedAnswer).GetSaved) && len(failed) > 0 {
			return failed.Err()
		}
	}
	return nil
}

// FlushOffsets makes all group coordinators save the offsets that they still have of a deleted
// topic. It returns the producers whose open transactions have further offsets.
func (s *Service) FlushOffsets(ctx context.Context, id uuid.UUID, name string) (openProducers []int64, _ error) {
	offsets, exists := s.o.Image().Topic(metadata.OffsetsTopic)
	if !exists {
		return nil, nil
	}
	all, failed := s.callAllBrokers(ctx, request(wire.PbRetainedRequest_FLUSH_OFFSETS, id, name))
	shards := 0
	for _, a := range all {
		shards, openProducers = shards+int(a.Shards), append(openProducers, a.OpenProducers...)
	}
	if shards < len(offsets.Partitions) {
		return nil, errors.Join(errors.New("some groups have no coordinator"), failed.Err())
	}
	return openProducers, nil
}

// StaleGroups returns the groups whose members may have positions in another topic with the name
// that a deleted topic is about to get.
func (s *Service) StaleGroups(ctx context.Context, id uuid.UUID, name string) (groups []string) {
	if s.o.Observer.wasLastWithName(id, name) {
		return nil
	}
	// FlushOffsets has already reported the coordinators that do not respond.
	all, _ := s.callAllBrokers(ctx, request(wire.PbRetainedRequest_ASSIGNED_GROUPS, id, name))
	for _, a := range all {
		for _, id := range a.Groups {
			groups = append(groups, string(id))
		}
	}
	slices.Sort(groups)
	return groups
}

// RestoreOffsets makes a group coordinator commit offsets for a topic that is about to be created.
func (s *Service) RestoreOffsets(ctx context.Context, coordinator metadata.BrokerID, id uuid.UUID, name string,
	offsets []*wire.PbRetainedOffset,
) error {
	for some := range slices.Chunk(offsets, offsetsPerCall) {
		q := request(wire.PbRetainedRequest_RESTORE_OFFSETS, id, name)
		q.Offsets, q.MetadataIndex = some, s.o.Image().Index()
		if _, err := s.callBroker(ctx, coordinator, q); err != nil {
			return err
		}
	}
	return nil
}
