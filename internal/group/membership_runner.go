package group

import (
	"maps"
	"slices"
)

// membershipRunner drives the Membership of a consumer, share or streams group, and converts the
// group from one type to another.
type membershipRunner struct {
	g         *Group
	typ       Type
	members   Membership     // nil: TypeClassic
	latest    compactRecords // the stored records, with the writes in flight applied
	lastWrite WriteID        // the newest write that changed latest
	jobs      []*BackgroundJob
	dropped   uint64 // see MembershipStep.DroppedResponses
}

// load builds the group's members from its stored records. The newest record decides the group's
// type, because a release that served only classic groups may have written a classic record over an
// imported consumer group.
func (k *membershipRunner) load(now ClockReading, st *storedMembership) {
	g := k.g
	g.classic = newClassic()
	k.typ, k.members, k.latest = TypeClassic, nil, st.records.clone()
	k.latest.shareIfEqual(&st.records)
	if load := g.conf.Loaders[st.typ]; load != nil && st.records.Len() > 0 {
		k.typ, k.members = st.typ, load(g.id, now, st.records.records())
	} else if st.exists {
		g.resumeClassic(now, st.meta)
	}
}

// decide handles a request for a consumer, share or streams group. It returns false for requests
// that are left to the classic protocol or concern offsets.
func (k *membershipRunner) decide(s *step, r Request) bool {
	var body any = r
	var err error
	_, mixed := k.members.(ClassicCompatible)
	switch r := r.(type) {
	case *MembershipRequest:
		body = r.Body
		_, err = k.g.MembershipAs(r.Type)
		if err != nil && r.Create && k.typ == TypeClassic && k.g.conf.Loaders[r.Type] != nil {
			if err = k.createMembership(s, r, err); err == nil {
				return true
			}
		}
	case *JoinRequest:
		if k.members == nil {
			return false
		}
		err = k.g.checkJoin(r)
		if err == nil && k.members.Len() == 0 && k.typ != TypeShare {
			if err = k.convertEmptyToClassic(s, r); err == nil {
				return false
			}
		} else if err == nil && !mixed {
			err = ErrInconsistentProtocol
		}
	case *SyncRequest, *HeartbeatRequest, *LeaveRequest:
		if k.members == nil {
			return false
		}
		if !mixed {
			err = ErrUnknownMember
		}
	default:
		return false
	}
	if err != nil {
		s.reject(s.ticket, err)
	} else {
		k.runStep(s, func(s *MembershipStep) error { return k.members.Decide(s, body) })
	}
	return true
}

func (k *membershipRunner) runStep(s *step, decide func(*MembershipStep) error) {
	st := &MembershipStep{Now: s.now, runner: k, ticket: s.ticket}
	if err := decide(st); err != nil {
		st.reply(nil, err)
	}
	k.finishStep(s, st)
}

// finishStep turns what a Membership decided in a MembershipStep into the group's Decision.
// Responses wait for the newest write, because they may depend on it.
func (k *membershipRunner) finishStep(s *step, st *MembershipStep) {
	g := k.g
	if m := st.downgrade; m != nil {
		st.records = append(append(st.records, k.discardMembership()...), &MetadataRecord{Group: g.id, Metadata: m})
		g.resumeClassic(s.now, m)
	}
	s.out.Job = st.job
	if st.job != nil {
		k.jobs = append(k.jobs, st.job)
	}
	if len(st.records) > 0 {
		k.write(s, &pendingWrite{}, st.records)
	}
	switch f := g.writes.open[k.lastWrite]; {
	case f == nil:
		s.out.Replies = append(s.out.Replies, st.replies...)
	case f.failed == nil:
		f.held = append(f.held, st.replies...)
	default:
		k.dropped++
		for _, r := range st.replies {
			s.reject(r.Ticket, f.failed)
		}
	}
}

func (k *membershipRunner) write(s *step, f *pendingWrite, rs []Record) {
	f.fromMembership = true
	k.g.write(s, f, rs...)
	k.lastWrite, s.out.Caller = s.out.Write, s.ticket
}

// discardMembership discards the Membership and returns the tombstones of its records.
func (k *membershipRunner) discardMembership() (tombstones []Record) {
	for _, key := range k.latest.records().keys() {
		tombstones = append(tombstones, &MembershipRecord{Group: k.g.id, RecordKey: key})
	}
	k.typ, k.members, k.latest = TypeClassic, nil, compactRecords{}
	return tombstones
}

// createMembership handles the first request of a new Membership. It returns the error mismatch if
// a classic group already has the id.
func (k *membershipRunner) createMembership(s *step, r *MembershipRequest, mismatch error) error {
	g := k.g
	if err := g.checkID(); err != nil {
		return err
	}
	members := g.conf.Loaders[r.Type](g.id, s.now, nil)
	mixed, ok := members.(ClassicCompatible)
	if r.Type == TypeShare && g.exists() || len(g.classic.members) > 0 && !ok {
		return mismatch
	}
	before := *k
	st := &MembershipStep{Now: s.now, runner: k, ticket: s.ticket, records: k.discardMembership()}
	if g.exists() || g.stored.exists || len(g.writes.open) > 0 {
		st.records = append(st.records, &MetadataRecord{Group: g.id})
	}
	k.typ, k.members = r.Type, members
	var err error
	if len(g.classic.members) > 0 {
		protocols := map[string][]Protocol{}
		for id, m := range g.classic.members {
			protocols[id] = m.protocols
		}
		// A member in its first rebalance owns no partitions and may not know its id. It joins
		// again as a new member.
		old := g.metadataRecord(nil, s.now).Metadata
		old.Members = slices.DeleteFunc(old.Members, func(m MemberRecord) bool { return g.classic.members[m.ID].isNew })
		err = mixed.Upgrade(st, old, protocols)
	}
	if err == nil {
		err = members.Decide(st, r.Body)
	}
	if err != nil {
		*k = before
		return err
	}
	if k.latest.Len() == 0 {
		*k, st.records = before, nil
	} else {
		k.endClassic(s, ErrRebalanceInProgress)
	}
	k.finishStep(s, st)
	return nil
}

// endClassic fails the parked calls of the classic protocol and forgets its members.
func (k *membershipRunner) endClassic(s *step, err error) {
	for _, m := range k.g.classic.sortedMembers() {
		s.reject(m.join, err)
		s.reject(m.sync, err)
	}
	k.g.classic = newClassic()
}

// convertEmptyToClassic makes a group without members a classic one, for a member that is about to
// join.
func (k *membershipRunner) convertEmptyToClassic(s *step, r *JoinRequest) error {
	switch {
	case r.MemberID != "":
		return ErrUnknownMember
	case !k.g.classic.admitsProtocols(r.ProtocolType, r.Protocols):
		return ErrInconsistentProtocol
	}
	k.write(s, &pendingWrite{}, append(k.discardMembership(), k.g.metadataRecord(nil, s.now)))
	return nil
}

// rollBack returns the group to its state before a write that the log rejected. Earlier writes are
// in the log; later writes are cancelled.
func (k *membershipRunner) rollBack(s *step, rejected WriteID, err error) {
	g := k.g
	k.endClassic(s, err)
	for _, j := range k.jobs {
		s.reject(j.ticket, err)
		j.ticket = 0
	}
	st := g.stored
	st.records = st.records.clone()
	for _, w := range slices.Sorted(maps.Keys(g.writes.open)) {
		if w > rejected {
			g.failWrite(s, w, g.endWrite(w), err)
			continue
		}
		k.lastWrite = w
		for _, r := range g.writes.open[w].records {
			st.apply(r)
		}
	}
	k.load(s.now, &st)
}

// mayCommit checks an offset commit. The Membership decides about commits of members. Tools may
// commit while the group is empty.
func (k *membershipRunner) mayCommit(r *CommitRequest) error {
	c, ok := k.members.(CommitValidator)
	switch {
	case !ok:
		_, err := k.g.MembershipAs(TypeConsumer)
		return err
	case r.Generation < 0 && k.members.Len() == 0:
		return nil
	}
	return c.CheckOffsetCommit(r)
}

func (k *membershipRunner) mayCommitInTxn(r *TxnCommitRequest) error {
	if k.typ != TypeShare && r.Generation < 0 && r.MemberID == "" && r.InstanceID == "" {
		return nil
	}
	return k.mayCommit(&CommitRequest{
		MemberID: r.MemberID, InstanceID: r.InstanceID, Generation: r.Generation, SupportsMemberEpoch: true, Offsets: r.Offsets,
	})
}
