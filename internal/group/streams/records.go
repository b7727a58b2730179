package streams

import (
	"github.com/karstlog/karst/internal/group/codec"
	"github.com/karstlog/karst/internal/group/membership"
)

// The record types of a streams group in __consumer_offsets. Their values follow Kafka's schemas.
const (
	typeGroup       = 17
	typeMember      = 19
	typeTargetEpoch = 20
	typeTarget      = 21
	typeCurrent     = 22
	typeTopology    = 23
)

// assignmentBasis is what the assignor's result depends on besides the members, as of the current
// group epoch.
type assignmentBasis struct {
	topicsHash int64
	validated  int32 // the topology's epoch if all its topics are valid, else -1
	settings   []KeyValue
}

func encodeGroup(epoch int32, b assignmentBasis) []byte {
	var validated codec.Writer
	if b.validated != -1 {
		validated = validated.Int32(b.validated)
	}
	return codec.NewValueWriter().Int32(epoch).Int64(b.topicsHash).TaggedFields(validated, appendPairs(nil, b.settings))
}

func decodeGroup(r *codec.Reader) (epoch int32, b assignmentBasis) {
	epoch, b = r.Int32(), assignmentBasis{topicsHash: r.Int64(), validated: -1}
	r.TaggedFields(func(tag uint64, data []byte) {
		switch tag {
		case 0:
			b.validated = codec.NewTaggedFieldReader(data).Int32()
		case 1:
			b.settings = readPairs(codec.NewTaggedFieldReader(data))
		}
	})
	return epoch, b
}

func encodeMember(m *member) []byte {
	w := codec.NewValueWriter().NullableString(m.InstanceID).NullableString(m.RackID).
		String(m.ClientID).String(m.ClientHost).Millis(m.RebalanceTimeout)
	w = w.Int32(m.Data.TopologyEpoch).String(m.Data.ProcessID)
	if e := m.Data.Endpoint; e != nil {
		w = w.Int8(1).String(e.Host).Int16(int16(e.Port)).TaggedFields()
	} else {
		w = w.Int8(-1)
	}
	return appendPairs(w, m.Data.Tags).TaggedFields()
}

func decodeMember(m *member, r *codec.Reader) {
	m.InstanceID, m.RackID, m.ClientID, m.ClientHost, m.RebalanceTimeout = r.String(), r.String(), r.String(), r.String(), r.Millis()
	m.Data.TopologyEpoch, m.Data.ProcessID = r.Int32(), r.String()
	if r.Int8() >= 0 {
		m.Data.Endpoint = &Endpoint{Host: r.String(), Port: uint16(r.Int16())}
		r.TaggedFields(nil)
	}
	m.Data.Tags = readPairs(r)
}

func encodeTarget(m *member) []byte {
	return appendTaskRoles(codec.NewValueWriter(), m.Target, nil).TaggedFields()
}

func decodeTarget(m *member, r *codec.Reader) { m.Target = readTaskRoles(r, nil) }

// encodeCurrentAssignment encodes a member's current assignment. It numbers the member's state from
// 1, unlike the records of consumer groups.
func encodeCurrentAssignment(m *member) []byte {
	w := codec.NewValueWriter().Int32(m.Epoch).Int32(m.PreviousEpoch).Int8(int8(m.State) + 1)
	return appendTaskRoles(appendTaskRoles(w, m.Assigned, &m.AssignedEpochs), m.Revoking, &m.AssignedEpochs).TaggedFields()
}

func decodeCurrentAssignment(m *member, r *codec.Reader) {
	m.Epoch, m.PreviousEpoch, m.State = r.Int32(), r.Int32(), membership.MemberState(r.Int8()-1)
	m.Assigned = readTaskRoles(r, &m.AssignedEpochs)
	m.Revoking = readTaskRoles(r, &m.AssignedEpochs).Minus(m.Assigned) // an active task that becomes a standby keeps its state
}

// encode returns the topology in its stored form. The lists of source topic patterns are empty,
// because no broker accepts patterns yet.
func (t *Topology) encode() []byte {
	return appendList(codec.NewValueWriter().Int32(t.Epoch), t.Subtopologies, func(w codec.Writer, s Subtopology) codec.Writer {
		w = appendTopics(w.String(s.ID).Strings(s.Sources).ArrayLen(0), s.Changelogs)
		w = appendTopics(w.Strings(s.RepartitionSinks), s.RepartitionSources)
		return appendList(w, s.Copartitions, func(w codec.Writer, c CopartitionGroup) codec.Writer {
			w = appendList(w, c.Sources, codec.Writer.Int16).ArrayLen(0)
			return appendList(w, c.RepartitionSources, codec.Writer.Int16).TaggedFields()
		}).TaggedFields()
	}).TaggedFields()
}

func decodeTopology(r *codec.Reader) *Topology {
	indexes := func() (list []int16) {
		for range r.ArrayLen(2) {
			list = append(list, r.Int16())
		}
		return list
	}
	return &Topology{Epoch: r.Int32(), Subtopologies: readStructs(r, func(s *Subtopology) {
		s.ID, s.Sources, _ = r.String(), r.Strings(), r.Strings()
		s.Changelogs, s.RepartitionSinks, s.RepartitionSources = readTopics(r), r.Strings(), readTopics(r)
		s.Copartitions = readStructs(r, func(c *CopartitionGroup) { c.Sources, _, c.RepartitionSources = indexes(), indexes(), indexes() })
	})}
}

func appendTopics(w codec.Writer, topics []InternalTopic) codec.Writer {
	return appendList(w, topics, func(w codec.Writer, t InternalTopic) codec.Writer {
		return appendPairs(w.String(t.Name).Int32(t.Partitions).Int16(t.ReplicationFactor), t.Configs).TaggedFields()
	})
}

func readTopics(r *codec.Reader) []InternalTopic {
	return readStructs(r, func(t *InternalTopic) { *t = InternalTopic{r.String(), r.Int32(), r.Int16(), readPairs(r)} })
}

func appendPairs(w codec.Writer, pairs []KeyValue) codec.Writer {
	return appendList(w, pairs, func(w codec.Writer, p KeyValue) codec.Writer { return w.String(p.Key).String(p.Value).TaggedFields() })
}

func readPairs(r *codec.Reader) []KeyValue {
	return readStructs(r, func(p *KeyValue) { p.Key, p.Value = r.String(), r.String() })
}

func appendList[T any](w codec.Writer, list []T, element func(codec.Writer, T) codec.Writer) codec.Writer {
	w = w.ArrayLen(len(list))
	for _, e := range list {
		w = element(w, e)
	}
	return w
}

// readStructs reads an array of structures and skips their tagged fields.
func readStructs[T any](r *codec.Reader, fields func(*T)) (list []T) {
	for n := r.ArrayLen(1); n > 0 && r.Err == nil; n-- {
		var element T
		fields(&element)
		r.TaggedFields(nil)
		list = append(list, element)
	}
	return list
}
