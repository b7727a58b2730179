package metadata

import (
	"slices"

	"github.com/karstlog/karst/internal/util/uuid"
)

// maxBrokerID bounds the broker ids that advance the counter of assigned ids, so that the counter
// has room to grow.
const maxBrokerID = 1 << 30

// registerBroker decides which roles a registering broker keeps:
//
//   - The same incarnation keeps everything.
//   - A new incarnation whose logs are verified to be complete stays in the ISR and ELR. Partitions
//     that it led get a new leader epoch, so that clients and followers notice the restart
//     (KIP-101).
//   - A new incarnation with unverified logs leaves the ISR and ELR. Their former members are kept
//     in LastKnown until a leader proposes a change. The last member stays, and the partition
//     becomes Unverified, unless that member is the only one in LastKnown.
//
// Leaderless partitions then elect a leader from the ISR or ELR if possible. That broker may be
// down: after a cluster-wide power loss, brokers look alive until they register again. They are
// then removed one by one, and the last one finds the LastKnown that was recorded for the first.

func (im *Image) registerBroker(c RegisterBroker) (Delta, error) {
	b := c.Broker
	if b.ID < 0 || b.Incarnation.IsZero() {
		return Delta{}, preconditionf("broker %d needs an id of 0 or more and an incarnation", b.ID)
	}
	b.Endpoints = slices.Clone(b.Endpoints)
	b.ProducerIDs, b.Draining = ProducerIDBlock{}, false
	old, known := im.Broker(b.ID)
	r := registration{broker: &b, im: im, fsync: c.Fsync, completeness: c.Completeness}
	switch {
	case known && old.Incarnation == b.Incarnation:
		b.ProducerIDs, b.Draining = old.ProducerIDs, old.Draining
		r.sameProcess = true
	case known && slices.Contains(c.KnownIncarnations, old.Incarnation):
		r.sameDisk = true
	case known && !old.Fenced && len(c.KnownIncarnations) > 0:
		return Delta{}, &BrokerInUseError{b.ID}
	}
	d := Delta{}
	if !known || old.sum() != b.sum() {
		im.putBroker(&b)
		d.Brokers = []BrokerID{b.ID}
	}
	im.dropIDReservation(b.ID)
	d.Topics = im.changeTopics(func(t *Topic) func(*Partition) bool { return r.roleUpdater(t.Name) })
	return d, nil
}

// registration holds the state while one RegisterBroker command is applied.
type registration struct {
	broker       *Broker
	im           *Image // already contains the registering broker
	sameProcess  bool   // the broker is already registered with this incarnation
	sameDisk     bool   // the broker has the same log directories as its registered incarnation
	completeness LogCompleteness
	fsync        bool
}

// roleUpdater returns the function that updates the broker's roles in a topic's partitions.
func (r registration) roleUpdater(topic string) func(*Partition) bool {
	verified := r.sameProcess || r.sameDisk &&
		(r.completeness == LogCompletenessFull || r.completeness == LogCompletenessSynced && r.im.TopicUsesFsync(topic, r.fsync))
	return func(p *Partition) bool {
		id := r.broker.ID
		led := p.Leader == id
		lostLeadership := led && (!r.sameProcess || r.broker.Fenced)
		if lostLeadership {
			p.Leader = NoBroker
		}
		demoted := !verified && (slices.Contains(p.ISR, id) || slices.Contains(p.ELR, id))
		if demoted {
			r.removeFromISRAndELR(p)
		}
		leads := p.Leader == NoBroker && p.elect(r.im)
		if lostLeadership || leads {
			p.LeaderEpoch++
		}
		return lostLeadership || demoted || leads
	}
}

// removeFromISRAndELR removes the broker from the ISR and ELR of p, because its log is not verified
// to be complete. The last member of the two lists stays.
func (r registration) removeFromISRAndELR(p *Partition) {
	id := r.broker.ID
	known := p.LastKnown
	if len(known) == 0 {
		known = inReplicaOrder(p.Replicas, append(slices.Clip(p.ISR), p.ELR...))
	}
	isr, elr := without(p.ISR, id), without(p.ELR, id)
	if len(isr)+len(elr) > 0 {
		p.ISR, p.ELR, p.LastKnown = isr, elr, known
		return
	}
	p.ISR, p.ELR = []BrokerID{id}, nil
	p.LastKnown, p.Unverified = known, true
	alone := len(known) == 1 && known[0] == id
	if alone && (r.sameDisk || len(p.Replicas) == 1) {
		p.LastKnown, p.Unverified = nil, false // no other replica to wait for
	}
}

// TopicUsesFsync reports whether the topic has karst.durability=fsync. otherwise is the result if
// the image does not set that option.
func (im *Image) TopicUsesFsync(topic string, otherwise bool) bool {
	for _, r := range []Resource{{ResourceTopic, topic}, {ResourceBroker, ""}} {
		if v, ok := im.Configs(r)["karst.durability"]; ok {
			return v == "fsync"
		}
	}
	return otherwise
}

// putBroker sets or replaces one broker.
func (im *Image) putBroker(b *Broker) {
	i, known := im.findBroker(b.ID)
	list := make([]*Broker, 0, len(im.brokers)+1)
	list = append(list, im.brokers...)
	if known {
		im.checksum ^= list[i].sum()
		list[i] = b
	} else {
		list = slices.Insert(list, i, b)
	}
	im.checksum ^= b.sum()
	im.brokers = list
	if b.ID >= im.nextBrokerID && b.ID < maxBrokerID {
		im.setNextBrokerID(b.ID + 1)
	}
}

func (im *Image) setNextBrokerID(next BrokerID) {
	im.checksum ^= sumNextBrokerID(im.nextBrokerID) ^ sumNextBrokerID(next)
	im.nextBrokerID = next
}

// brokerWithIncarnation returns a registered broker, or an error if the broker is not registered
// with this incarnation (the id of one run of its process).
func (im *Image) brokerWithIncarnation(id BrokerID, incarnation uuid.UUID) (*Broker, error) {
	b, ok := im.Broker(id)
	if !ok {
		return nil, &UnknownBrokerError{id}
	}
	if b.Incarnation != incarnation || incarnation.IsZero() {
		return nil, &StaleIncarnationError{id, incarnation}
	}
	return b, nil
}

func (im *Image) fenceBroker(c FenceBroker) (Delta, error) {
	b, err := im.brokerWithIncarnation(c.ID, c.Incarnation)
	if err != nil {
		return Delta{}, err
	}
	next := *b
	next.Fenced = true
	return im.changeBroker(b, &next, c.Changes), nil
}

func (im *Image) drainBroker(c DrainBroker) (Delta, error) {
	b, err := im.brokerWithIncarnation(c.ID, c.Incarnation)
	if err != nil {
		return Delta{}, err
	}
	next := *b
	next.Draining = c.Draining
	return im.changeBroker(b, &next, c.Changes), nil
}

func (im *Image) changeBroker(b, next *Broker, changes []PartitionChange) Delta {
	var d Delta
	if b.sum() != next.sum() {
		im.putBroker(next)
		d.Brokers = []BrokerID{b.ID}
	}
	d.Topics, _ = im.changePartitions(NoBroker, changes)
	return d
}

func (im *Image) unregisterBroker(c UnregisterBroker) (Delta, error) {
	b, err := im.brokerWithIncarnation(c.ID, c.Incarnation)
	if err != nil {
		return Delta{}, err
	}
	if !b.Fenced {
		return Delta{}, &BrokerInUseError{c.ID}
	}
	i, _ := im.findBroker(c.ID)
	im.checksum ^= b.sum()
	im.brokers = slices.Delete(slices.Clone(im.brokers), i, i+1)
	return Delta{Brokers: []BrokerID{c.ID}}, nil
}

// brokerIDReservation is a broker id that was given to a node which has not registered yet.
type brokerIDReservation struct {
	request uuid.UUID
	id      BrokerID
}

// maxReservations bounds the ids reserved for nodes that never register. Beyond it, the entry with
// the lowest request id is evicted, which amounts to a random choice.
const maxReservations = 1000

// ReservedBrokerID returns the broker id that ReserveBrokerID gave to a request.
func (im *Image) ReservedBrokerID(request uuid.UUID) (BrokerID, bool) {
	i, ok := im.findIDReservation(request)
	if !ok {
		return NoBroker, false
	}
	return im.reservations[i].id, true
}

func (im *Image) findIDReservation(request uuid.UUID) (int, bool) {
	return slices.BinarySearchFunc(im.reservations, request, func(a brokerIDReservation, r uuid.UUID) int { return a.request.Compare(r) })
}

func (im *Image) reserveBrokerID(c ReserveBrokerID) (Delta, error) {
	if c.Request.IsZero() || c.Want >= maxBrokerID || c.Want < NoBroker {
		return Delta{}, preconditionf("broker id %d cannot be assigned to a new node", c.Want)
	}
	if _, ok := im.findIDReservation(c.Request); ok {
		return Delta{}, nil
	}
	id := c.Want
	if id != NoBroker {
		b, known := im.Broker(id)
		if known && !b.Fenced || im.isReserved(id) {
			return Delta{}, &BrokerInUseError{id}
		}
	} else {
		for id = max(im.nextBrokerID, 1); im.isReserved(id); id++ {
		}
		im.setNextBrokerID(id + 1)
	}
	im.putIDReservation(brokerIDReservation{c.Request, id})
	return Delta{}, nil
}

func (im *Image) isReserved(id BrokerID) bool {
	return slices.ContainsFunc(im.reservations, func(a brokerIDReservation) bool { return a.id == id })
}

func (im *Image) putIDReservation(a brokerIDReservation) {
	list := slices.Clone(im.reservations)
	if len(list) == maxReservations {
		im.checksum ^= list[0].sum()
		list = list[1:]
	}
	i, _ := slices.BinarySearchFunc(list, a.request, func(a brokerIDReservation, r uuid.UUID) int {
		return a.request.Compare(r)
	})
	im.reservations = slices.Insert(list, i, a)
	im.checksum ^= a.sum()
}

func (im *Image) dropIDReservation(id BrokerID) {
	i := slices.IndexFunc(im.reservations, func(a brokerIDReservation) bool { return a.id == id })
	if i >= 0 {
		im.checksum ^= im.reservations[i].sum()
		im.reservations = slices.Delete(slices.Clone(im.reservations), i, i+1)
	}
}
