package kraft

import (
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kbin"

	"github.com/karstlog/karst/internal/util/uuid"
)

// Partition is the state of a partition in Kafka's controller. Replicas, ISR and ELR hold broker
// ids.
type Partition struct {
	Replicas, ISR, ELR []int32
	LeaderEpoch        int32

	leftISRAt map[int32]int64 // the offset of the batch that removed each broker from the ISR
}

// InSync reports whether a broker's replica had every committed record when the broker stopped. A
// replica that left the ISR only because of that shutdown counts as in sync.
func (s *State) InSync(p *Partition, broker int32) bool {
	left, hasLeft := p.leftISRAt[broker]
	stopped, hasStopped := s.stopped[broker]
	return slices.Contains(p.Replicas, broker) && (len(p.Replicas) == 1 || slices.Contains(p.ISR, broker) ||
		slices.Contains(p.ELR, broker) || hasLeft && hasStopped && left >= stopped)
}

// ReadTaggedFields reads the tagged fields that end a structure in Kafka's flexible format.
func ReadTaggedFields(r *kbin.Reader) map[uint32]*kbin.Reader {
	tags := map[uint32]*kbin.Reader{}
	for n := r.Uvarint(); n > 0 && r.Ok(); n-- {
		tag := r.Uvarint()
		tags[tag] = &kbin.Reader{Src: r.Span(int(r.Uvarint()))}
	}
	return tags
}

func readBrokers(r *kbin.Reader) (ids []int32) {
	for n := r.CompactArrayLen(); n > 0 && r.Ok(); n-- {
		ids = append(ids, r.Int32())
	}
	return ids
}

func (s *State) applyPartition(r *kbin.Reader) error {
	const tagELR = 1
	number, topic := r.Int32(), uuid.UUID(r.Uuid())
	p := &Partition{Replicas: readBrokers(r), ISR: readBrokers(r)}
	readBrokers(r) // being removed
	readBrokers(r) // being added
	r.Int32()      // leader
	p.LeaderEpoch = r.Int32()
	r.Int32() // partition epoch
	if s.version >= 1 {
		r.Span(len(topic) * int(max(0, r.CompactArrayLen()))) // directories
	}
	if elr := ReadTaggedFields(r)[tagELR]; elr != nil {
		p.ELR = readBrokers(elr)
	}
	if s.Partitions[topic] == nil {
		s.Partitions[topic] = map[int32]*Partition{}
	}
	s.Partitions[topic][number] = p
	return nil
}

func (s *State) changePartition(r *kbin.Reader) error {
	const tagISR, tagLeader, tagReplicas, tagELR = 0, 1, 2, 6
	number := r.Int32()
	p := s.Partitions[r.Uuid()][number]
	if p == nil {
		return errors.New("the metadata record changes a partition that does not exist")
	}
	for tag, field := range ReadTaggedFields(r) {
		switch tag {
		case tagISR:
			p.setISR(readBrokers(field), s.batch)
		case tagLeader:
			p.LeaderEpoch++
		case tagReplicas:
			p.Replicas = readBrokers(field)
		case tagELR:
			p.ELR = readBrokers(field)
		}
	}
	return nil
}

func (p *Partition) setISR(isr []int32, batch int64) {
	for _, broker := range p.ISR {
		if slices.Contains(isr, broker) {
			continue
		}
		if p.leftISRAt == nil {
			p.leftISRAt = map[int32]int64{}
		}
		p.leftISRAt[broker] = batch
	}
	p.ISR = isr
}

func (s *State) fence(r *kbin.Reader) error {
	s.noteBrokerStopped(r.Int32())
	return nil
}

func (s *State) unfence(r *kbin.Reader) error {
	delete(s.stopped, r.Int32())
	return nil
}

func (s *State) changeBroker(r *kbin.Reader) error {
	const tagFenced, tagShutdown = 0, 1
	broker := r.Int32()
	r.Int64() // its epoch
	tags := ReadTaggedFields(r)
	switch fenced := tags[tagFenced]; {
	case fenced != nil && fenced.Int8() < 0:
		delete(s.stopped, broker)
	case fenced != nil || tags[tagShutdown] != nil:
		s.noteBrokerStopped(broker)
	}
	return nil
}

func (s *State) noteBrokerStopped(broker int32) {
	if _, stopped := s.stopped[broker]; !stopped {
		s.stopped[broker] = s.batch
	}
}
