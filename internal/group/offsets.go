package group

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"unicode/utf8"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// Offset is a committed offset.
type Offset struct {
	Offset      int64
	LeaderEpoch int32 // of the last record that was consumed, -1: not known
	Metadata    string
	CommitTime  int64     // milliseconds since 1970
	ExpireTime  int64     // milliseconds since 1970 if the client asked for a retention of its own, else -1
	TopicID     uuid.UUID // zero: not known; see also storesTopicID
	// UnseenEpoch is set when LeaderEpoch is missing or may be too low. The group has read no
	// record of this leader epoch or a later one. 0 means unknown. Kafka has no such field.
	UnseenEpoch int32
	// Mirrored indicates that a mirror, not a client of this cluster, wrote the offset. It is
	// stored only with a TopicID. Kafka has no such field.
	Mirrored bool
	// Lost counts the partition's records that were deleted before the group read them. It is
	// stored only with a TopicID.
	Lost kctlmsg.MissedRecords
	// Origin is stored only with a TopicID.
	Origin OffsetOrigin
	// LongLived indicates that the group is long-lived. It is stored only with a TopicID.
	LongLived bool
	// Committer is a hash of the user who committed the offset, or 0 if the user is anonymous or
	// unknown. It is stored only with a TopicID.
	Committer uint32
}

// BelongsToTopic reports whether the offset was committed for t, and not for a deleted topic of the
// same name. t is nil if no topic has that name.
func (o *Offset) BelongsToTopic(t *metadata.Topic) bool {
	return o.TopicID.IsZero() || t != nil && o.TopicID == t.ID
}

// storesTopicID reports whether the offset's record has the topic id, and therefore tagged fields. The
// record version with an expiry time has neither, so the id of such an offset is known only until the
// group is loaded again.
func (o *Offset) storesTopicID() bool { return !o.TopicID.IsZero() && o.ExpireTime < 0 }

// OffsetOrigin records what wrote an offset. It is 0 after an ordinary commit. The values are
// stored.
type OffsetOrigin int8

// The origins of offsets.
const (
	OriginNewPartition   OffsetOrigin = iota + 1 // represents the log start offset of an added partition
	OriginResetUnfetched                         // a LiveResetRequest, which no member has fetched yet
	OriginResetFetched                           // a LiveResetRequest that a member has fetched
	OriginAnonymousTxn                           // a transaction without a member id, in a group with members
)

// CommittedOffset is an Offset with its partition.
type CommittedOffset struct {
	TopicPartition
	Offset
}

// Position is a group's committed offset in one partition, with what was committed along with it.
// It is the part of an Offset that a mirror or a restore carries over from another cluster.
type Position struct {
	Offset      int64
	LeaderEpoch int32 // the epoch of the record before Offset; -1 if unknown
	Metadata    string
}

// RestoredOffsets holds the offsets of one group in a backup, under the restored topic's name.
type RestoredOffsets struct {
	ID      string
	Share   bool
	Offsets map[TopicPartition]Position
	// Finished counts the records above a share group's start offsets that it had already
	// processed.
	Finished int64
}

// Offset is the committed offset of a partition.
func (g *Group) Offset(topic string, partition int32) (Offset, bool) {
	return g.committed.get(topic, partition)
}

// VisitOffsets visits the committed offsets in no order. It returns how many offset commits were
// applied so far, including those replayed from the log.
func (g *Group) VisitOffsets(visit func(CommittedOffset)) (commits int64) {
	for tp, o := range g.committed.all() {
		visit(CommittedOffset{tp, o.unpack()})
	}
	return g.committed.commits
}

// CommitCount returns how many offset commits were applied so far; see VisitOffsets.
func (g *Group) CommitCount() int64 { return g.committed.commits }

// CommittedTopics yields the topics in which the group has an offset, in no order.
func (g *Group) CommittedTopics() iter.Seq[string] {
	return func(yield func(string) bool) {
		for topic := range g.committed.byTopic.All() {
			if !yield(topic) {
				return
			}
		}
	}
}

// AppendCommittedPartitions appends the partitions of a topic in which the group has an offset, in
// no order.
func (g *Group) AppendCommittedPartitions(to []TopicPartition, topic string) []TopicPartition {
	if t := g.committed.byTopic.Get(topic); t != nil {
		for partition := range t.byPartition.All() {
			to = append(to, TopicPartition{topic, partition})
		}
	}
	return to
}

// Offsets returns all committed offsets, sorted by topic and partition.
func (g *Group) Offsets() []CommittedOffset {
	out := make([]CommittedOffset, 0, g.committed.count)
	for tp, o := range g.committed.all() {
		out = append(out, CommittedOffset{tp, o.unpack()})
	}
	slices.SortFunc(out, func(a, b CommittedOffset) int { return comparePartitions(a.TopicPartition, b.TopicPartition) })
	return out
}

func comparePartitions(a, b TopicPartition) int {
	return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
}

// commitOffsets handles an OffsetCommit request.
func (g *Group) commitOffsets(s *step, r *CommitRequest) error {
	if len(g.id) > maxString {
		return ErrInvalidGroupID
	}
	if err := g.rejectPreResetCommit(s.now, r, g.mayCommit(s, r)); err != nil {
		return err
	}
	f, rs := g.commitRecords(s, r)
	if len(rs) == 0 {
		s.out.Replies = append(s.out.Replies, f.held...)
		return nil
	}
	g.write(s, f, rs...)
	return nil
}

func (g *Group) offsetsBefore(offsets []OffsetToCommit) []int64 {
	before := slices.Repeat([]int64{-1}, len(offsets))
	for i, o := range offsets {
		if old, ok := g.Offset(o.Topic, o.Partition); ok {
			before[i] = old.Offset
		}
	}
	return before
}

// commitRecords builds the records of a commit, and the pending write that holds its response until
// they are committed. Offsets whose metadata is too large are left out, and are rejected
// individually.
func (g *Group) commitRecords(s *step, r *CommitRequest) (*pendingWrite, []Record) {
	offsets, retention := r.Offsets, r.Retention
	a := &CommitResponse{Errs: make([]error, len(offsets))}
	if r.ResetIf == ResetAlways || r.ResetIf == ResetIfHadMembers && g.ProtocolType() != "" {
		a.Replaced = g.offsetsBefore(offsets)
	}
	f := &pendingWrite{}
	if s.ticket != 0 {
		f.held = []Reply{{Ticket: s.ticket, Response: a}}
	}
	var rs []Record
	longLived, committer := g.longLivedAt(s.now.Wall), cmp.Or(r.Committer, g.committed.committer)
	for i := range offsets {
		o := &offsets[i]
		if n := utf16Length(o.Metadata); n > g.conf.MaxMetadataLength || len(o.Metadata) > maxString {
			a.Errs[i] = ErrMetadataTooLarge
			continue
		}
		v := &Offset{
			Offset: o.Offset, LeaderEpoch: o.LeaderEpoch, Metadata: o.Metadata, ExpireTime: -1, TopicID: o.TopicID,
			CommitTime: cmp.Or(o.CommitTime, s.now.Wall), UnseenEpoch: o.UnseenEpoch, Mirrored: o.Mirrored,
			Lost: g.lostRecordsAfter(o, s.now.Wall), Origin: r.origin, LongLived: longLived, Committer: committer,
		}
		if retention >= 0 {
			// The record version with an expiry time has no leader epoch. Clients that set an expiry send none.
			v.ExpireTime, v.LeaderEpoch, v.UnseenEpoch = s.now.Wall+retention.Milliseconds(), -1, 0
		}
		f.offsets = append(f.offsets, TopicPartition{o.Topic, o.Partition})
		rs = append(rs, &OffsetRecord{Group: g.id, Topic: o.Topic, Partition: o.Partition, Offset: v})
	}
	if len(rs) == 0 {
		return f, nil
	}
	if slices.ContainsFunc(offsets, g.changesOffset) {
		g.activity.noteProgress(s.now.Wall)
	}
	if offsets[0].Mirrored { // the consumers are in another cluster
		g.activity = activityTracker{}
	} else if !r.Reset && !g.activity.hasMembers {
		if g.activity.LastMs == 0 && !g.committed.longLived { // a first commit is stored without an Activity
			g.activity.FirstMs = g.committed.firstMs
		}
		g.activity.commit(s.now.Wall)
	}
	if first := rs[0].(*OffsetRecord); first.Offset.storesTopicID() {
		first.Activity = g.activity.toStore()
	}
	return f, rs
}

// mayCommit accepts commits from members of the current generation. An empty group also accepts
// them from non-members, such as tools and consumers with manual assignment. Commits are allowed
// during the join phase, when members commit the partitions that they are about to lose. They are
// rejected between join and sync, when no member owns a partition.
func (g *Group) mayCommit(s *step, r *CommitRequest) error {
	if g.runner.members != nil {
		return g.runner.mayCommit(r)
	}
	c := &g.classic
	if !g.exists() {
		if r.Generation >= 0 {
			return ErrGenerationWithoutGroup
		}
		return nil
	}
	if r.Generation < 0 && c.state == Empty {
		return nil
	}
	if r.Generation < 0 && r.MemberID == "" && r.InstanceID == "" {
		return ErrUnknownMember
	}
	m, err := c.checkGeneration(r.MemberID, r.InstanceID, r.Generation)
	if err != nil {
		return err
	}
	if c.state == CompletingRebalance {
		return ErrRebalanceInProgress
	}
	c.renewSession(m, s.now)
	return nil
}

// utf16Length returns the length of a string as Java counts it, in UTF-16 code units.
func utf16Length(s string) (n int) {
	for _, r := range s {
		n++
		if r >= 1<<16 && utf8.ValidRune(r) {
			n++
		}
	}
	return n
}

// deleteOffsets handles an OffsetDelete request.
func (g *Group) deleteOffsets(s *step, r *DeleteOffsetsRequest) error {
	if err := g.mayDeleteOffsets(); err != nil {
		return err
	}
	a := &DeleteOffsetsResponse{Errs: make([]error, len(r.Partitions))}
	var tps []TopicPartition
	inFlight := g.writes.partitionsInFlight()
	for i, tp := range r.Partitions {
		if g.Subscribed(tp.Topic) {
			a.Errs[i] = ErrSubscribedToTopic
			continue
		}
		if _, stored := g.Offset(tp.Topic, tp.Partition); stored || inFlight[tp] {
			tps = append(tps, tp)
		}
	}
	if len(tps) == 0 {
		s.respond(s.ticket, a)
		return nil
	}
	f := &pendingWrite{held: []Reply{{Ticket: s.ticket, Response: a}}, offsets: tps}
	g.write(s, f, g.tombstones(tps)...)
	return nil
}

// mayDeleteOffsets rejects the request if the group's members are not consumers, because their
// subscriptions are unknown.
func (g *Group) mayDeleteOffsets() error {
	switch {
	case g.id == "":
		return ErrInvalidGroupID
	case !g.exists() || g.runner.typ == TypeShare:
		return ErrNotFound
	case g.classic.state != Empty && g.classic.protocolType != consumerType:
		return ErrNonEmpty
	}
	return nil
}

// tombstones returns the records that remove the committed offsets of the partitions.
func (g *Group) tombstones(tps []TopicPartition) []Record {
	rs := make([]Record, len(tps), len(tps)+1)
	for i, tp := range tps {
		rs[i] = &OffsetRecord{Group: g.id, Topic: tp.Topic, Partition: tp.Partition}
	}
	return rs
}

// delete handles a DeleteGroups request. It also deletes offsets that are in flight, because they
// precede the tombstones in the log.
func (g *Group) delete(s *step) error {
	if !g.exists() {
		return ErrNotFound
	}
	if g.State() != Empty {
		return ErrNonEmpty
	}
	clear(g.classic.reserved)
	g.writeTombstones(s, &pendingWrite{held: []Reply{{Ticket: s.ticket, Response: &DeleteResponse{}}}, offsets: g.partitionsWithOffsets()})
	return nil
}

// writeTombstones writes the tombstones of the group and of the offsets in f.
func (g *Group) writeTombstones(s *step, f *pendingWrite) {
	f.delete = true
	rs := g.tombstones(f.offsets)
	if g.runner.typ == TypeClassic {
		rs = append(rs, &MetadataRecord{Group: g.id})
	}
	if g.runner.latest.Len() == 0 {
		g.write(s, f, rs...)
		return
	}
	g.runner.write(s, f, append(rs, g.runner.discardMembership()...))
}

// partitionsWithOffsets lists, in order, the partitions with an offset that is stored or in flight.
func (g *Group) partitionsWithOffsets() []TopicPartition {
	tps := g.writes.partitionsInFlight()
	for tp := range g.committed.all() {
		tps[tp] = true
	}
	return slices.SortedFunc(maps.Keys(tps), comparePartitions)
}
