package kraft

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/twmb/franz-go/pkg/kbin"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/security/quota"
	"github.com/karstlog/karst/internal/security/scram"
	"github.com/karstlog/karst/internal/util/uuid"
)

// State is the part of Kafka's metadata that Karst imports.
type State struct {
	// Records holds ACLs, delegation tokens, users and quotas. The key is how Kafka identifies
	// each: an ACL's id, a token's id, a userKey, or a quota without its value.
	Records map[any]metadata.SecurityRecord
	Topics  map[uuid.UUID]string
	Configs map[metadata.Resource]map[string]string
	// Partitions are keyed by topic id and partition number.
	Partitions map[uuid.UUID]map[int32]*Partition
	// Deleted are the topics that were deleted since the last snapshot.
	Deleted map[uuid.UUID]bool
	// NextProducerID is above every producer id that Kafka has given out.
	NextProducerID int64
	// End is the offset after the last record.
	End int64
	// LastWritten is the time of the last batch in Unix milliseconds, or 0. It shows when Kafka
	// last ran, because even an idle controller writes twice a second (KIP-835).
	LastWritten int64
	// UnknownTypes are the record types that Apache Kafka 4.4 does not have. They were skipped.
	UnknownTypes []uint32
	// TornBytes counts the bytes after the last complete batch, which a killed Kafka may leave.
	TornBytes int64

	batch         int64           // base offset of the batch that is being applied
	version       uint32          // of the record that is being applied
	stopped       map[int32]int64 // the batch that fenced each broker or began its shutdown
	inTransaction bool
	pending       [][]byte // the records of the open transaction (KIP-868)
}

type userKey struct {
	name      string
	mechanism scram.Mechanism
}

func newState() *State {
	return &State{
		Records: map[any]metadata.SecurityRecord{}, Topics: map[uuid.UUID]string{}, Deleted: map[uuid.UUID]bool{},
		Configs: map[metadata.Resource]map[string]string{}, Partitions: map[uuid.UUID]map[int32]*Partition{},
		stopped: map[int32]int64{},
	}
}

// Kafka's record types for transactions.
const (
	beginTransaction = 23
	endTransaction   = 24
	abortTransaction = 25
)

// maxRecordType is the highest record type of Apache Kafka 4.4.
const maxRecordType = 29

type decoder struct {
	apply      func(*State, *kbin.Reader) error
	maxVersion uint32
}

// decoders are keyed by Kafka's record type. The other types are skipped:
//
//   - The registrations of brokers and controllers: Karst's brokers register themselves and form
//     their own quorum.
//   - Clearing the eligible leaders: it takes no record from a replica, and no election is due.
//   - Feature levels: Karst serves the old and the new protocols.
//   - The state of a migration from ZooKeeper, and empty records: they hold nothing for clients.
var decoders = map[uint32]decoder{
	2:  {(*State).applyTopic, 0},
	3:  {(*State).applyPartition, 2},
	4:  {(*State).applyConfig, 0},
	5:  {(*State).changePartition, 2},
	7:  {(*State).fence, 0},
	8:  {(*State).unfence, 0},
	9:  {(*State).removeTopic, 0},
	10: {(*State).applyToken, 0},
	11: {(*State).applyUser, 0},
	14: {(*State).applyQuota, 0},
	15: {(*State).applyProducerIDs, 0},
	17: {(*State).changeBroker, math.MaxUint32}, // later versions only add tagged fields
	18: {(*State).applyACL, 0},
	19: {(*State).removeACL, 0},
	22: {(*State).removeUser, 0},
	26: {(*State).removeToken, 0},
}

// apply replays the value of one record. After an error the state is unusable.
func (s *State) apply(value []byte) error {
	r := &kbin.Reader{Src: value}
	frame, kind, version := r.Uvarint(), r.Uvarint(), r.Uvarint()
	switch decode := decoders[kind]; {
	case !r.Ok() || frame != 1:
		return errors.New("the value is not a Kafka metadata record")
	case kind == beginTransaction || kind == abortTransaction:
		s.inTransaction, s.pending = kind == beginTransaction, nil
	case kind == endTransaction:
		return s.commitTxn()
	case kind > maxRecordType && !slices.Contains(s.UnknownTypes, kind):
		s.UnknownTypes = append(s.UnknownTypes, kind)
	case decode.apply == nil:
	case version > decode.maxVersion:
		return fmt.Errorf("record type %d has version %d, which was written by a newer Kafka version", kind, version)
	case s.inTransaction:
		s.pending = append(s.pending, slices.Clone(value))
	default:
		s.version = version
		if err := errors.Join(decode.apply(s, r), r.Complete()); err != nil {
			return fmt.Errorf("record type %d: %w", kind, err)
		}
	}
	return nil
}

func (s *State) commitTxn() error {
	pending := s.pending
	s.inTransaction, s.pending = false, nil
	for _, value := range pending {
		if err := s.apply(value); err != nil {
			return err
		}
	}
	return nil
}

func (s *State) applyTopic(r *kbin.Reader) error {
	name := r.CompactString()
	s.Topics[r.Uuid()] = name
	return nil
}

func (s *State) removeTopic(r *kbin.Reader) error {
	id := r.Uuid()
	delete(s.Configs, metadata.Resource{Type: metadata.ResourceTopic, Name: s.Topics[id]})
	delete(s.Topics, id)
	delete(s.Partitions, id)
	s.Deleted[id] = true
	return nil
}

func (s *State) applyProducerIDs(r *kbin.Reader) error {
	r.Int32() // broker
	r.Int64() // its epoch
	s.NextProducerID = max(s.NextProducerID, r.Int64())
	return nil
}

func (s *State) applyConfig(r *kbin.Reader) error {
	resource := metadata.Resource{Type: metadata.ResourceType(r.Int8()), Name: r.CompactString()}
	name, value := r.CompactString(), r.CompactNullableString()
	switch {
	case value == nil:
		delete(s.Configs[resource], name)
	case s.Configs[resource] == nil:
		s.Configs[resource] = map[string]string{name: *value}
	default:
		s.Configs[resource][name] = *value
	}
	return nil
}

func (s *State) applyToken(r *kbin.Reader) error {
	t := metadata.DelegationToken{Owner: r.CompactString(), Requester: r.CompactString()}
	for n := r.CompactArrayLen(); n > 0 && r.Ok(); n-- {
		t.Renewers = append(t.Renewers, r.CompactString())
	}
	t.IssuedMillis, t.MaxMillis, t.ExpiresMillis, t.ID = r.Int64(), r.Int64(), r.Int64(), r.CompactString()
	s.Records[t.ID] = t
	return nil
}

func (s *State) removeToken(r *kbin.Reader) error {
	delete(s.Records, r.CompactString())
	return nil
}

func readUserKey(r *kbin.Reader) userKey {
	return userKey{r.CompactString(), scram.Mechanism(r.Int8())}
}

func (s *State) applyUser(r *kbin.Reader) error {
	key := readUserKey(r)
	c := metadata.CredentialKey(key.name, key.mechanism)
	c.Salt, c.StoredKey, c.ServerKey = slices.Clone(r.CompactBytes()), slices.Clone(r.CompactBytes()), slices.Clone(r.CompactBytes())
	c.Iterations = r.Int32()
	s.Records[key] = c
	return nil
}

func (s *State) removeUser(r *kbin.Reader) error {
	delete(s.Records, readUserKey(r))
	return nil
}

func (s *State) applyQuota(r *kbin.Reader) error {
	var parts []quota.Part
	for n := r.CompactArrayLen(); n > 0 && r.Ok(); n-- {
		parts = append(parts, quota.Part{Type: r.CompactString(), Name: r.CompactNullableString()})
		ReadTaggedFields(r)
	}
	entity, err := quota.NewEntity(parts)
	key := metadata.Quota{Entity: entity, Key: r.CompactString()}
	if value, remove := r.Float64(), r.Bool(); remove {
		delete(s.Records, key)
	} else {
		s.Records[key] = metadata.Quota{Entity: entity, Key: key.Key, Value: value}
	}
	return err
}

func (s *State) applyACL(r *kbin.Reader) error {
	id := r.Uuid()
	s.Records[id] = metadata.ACL{
		Type: acl.ResourceType(r.Int8()), Name: r.CompactString(), Pattern: acl.PatternType(r.Int8()),
		Principal: r.CompactString(), Host: r.CompactString(), Operation: acl.Operation(r.Int8()), Permission: acl.Permission(r.Int8()),
	}
	return nil
}

func (s *State) removeACL(r *kbin.Reader) error {
	delete(s.Records, r.Uuid())
	return nil
}
