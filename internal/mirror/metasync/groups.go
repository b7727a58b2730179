package metasync

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"google.golang.org/protobuf/proto"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/mirror/sourcecluster"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const (
	// A failed write of offsets is retried for about a second, because the very first write has to
	// wait until __consumer_offsets has been created here.
	writeTries      = 10
	writeRetryDelay = 100 * time.Millisecond
	// maxCallBytes is roughly the most that one call to a coordinator carries. It is far below the
	// size limit for messages between brokers.
	maxCallBytes = 1 << 20
)

// SyncGroups copies the offsets and settings of all groups once.
func (c *Syncer) SyncGroups(ctx context.Context, source *kgo.Client) error {
	_, err := c.syncGroups(ctx, source, nil)
	return err
}

// NeedsRetry reports whether the last SyncGroups left offsets unread or unwritten because of a
// transient error.
func (c *Syncer) NeedsRetry() bool { return c.needsRetry.Load() }

// FinalSync copies group offsets, ACLs and quotas for the last time before the cutover of some
// topics. All records of those topics must have been copied. If it returns notes or an error, the
// cutover must wait and call FinalSync again.
func (c *Syncer) FinalSync(ctx context.Context, source *kgo.Client, topics []string) ([]kctlmsg.MirrorNote, error) {
	if len(topics) == 0 {
		return nil, c.SyncAccess(ctx, source)
	}
	var waiting []kctlmsg.MirrorNote
	err := sourcecluster.WithStableCoordinators(ctx, source, func() (err error) {
		// The offsets are read after the members have gone, so that they include the last commits.
		if waiting, err = c.CutoverBlockers(ctx, source, topics); len(waiting) == 0 && err == nil {
			waiting, err = c.syncGroups(ctx, source, topics)
			waiting = capNotes(waiting)
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("failed to copy the source's groups: %w", err)
	} else if len(waiting) > 0 {
		return waiting, nil
	}
	return nil, c.SyncAccess(ctx, source)
}

// syncGroups reads the groups' offsets at the source and sends them to the local coordinators. It
// covers cutoverTopics, or all topics that are being mirrored if that is nil. It returns a note for
// each group that a cutover would have to wait for.
//
// Every round sends all offsets, and the coordinators skip those that they already have. A failed
// write therefore needs no bookkeeping: the next round repeats it. A group that cannot be read or
// written does not block any other group.
func (c *Syncer) syncGroups(ctx context.Context, source *kgo.Client, cutoverTopics []string,
) (waiting []kctlmsg.MirrorNote, _ error) {
	if err := c.groupsLock.Acquire(ctx); err != nil {
		return nil, err
	}
	defer c.groupsLock.Release()
	m, settings, err := c.mirror()
	if m == nil {
		return nil, err
	}
	topics := setOf(cutoverTopics)
	if cutoverTopics == nil {
		topics = fetchedTopics(m)
	}
	if len(topics) == 0 {
		return nil, nil
	}
	r := &groupsRound{Syncer: c, source: source, mirror: m}
	r.query = sourcecluster.NewGroupQuery(m.Settings, settings, topics)
	r.query.Stable = cutoverTopics != nil
	if err := r.skipTopicsCopiedFromHere(ctx); err != nil {
		return nil, err
	}
	err = r.run(ctx)
	if cutoverTopics == nil {
		c.needsRetry.Store(r.unwritten)
		maps.DeleteFunc(c.seen, func(id string, _ *sourcecluster.Group) bool { return !settings.Groups.Match(id) })
	}
	switch {
	case cutoverTopics != nil:
		if c.finished = len(r.waiting) == 0 && err == nil; c.finished {
			c.groups.Store(&r.report)
		}
	case c.finished && len(mirror.ActiveCutovers(c.o.Image(), m)) > 0:
		// Mirroring may have ended during this round, in which case the coordinators reported
		// nothing. The user must see the report of the cutover's own round instead.
	default:
		c.finished = false
		c.groups.Store(&r.report)
	}
	return r.waiting, err
}

func fetchedTopics(m *metadata.Mirror) map[string]bool {
	topics := map[string]bool{}
	for t := range m.Topics() {
		if t.State.IsFetching() {
			topics[t.Name] = true
		}
	}
	return topics
}

// groupsRound is the state of one call of syncGroups.
type groupsRound struct {
	*Syncer
	source *kgo.Client
	mirror *metadata.Mirror
	query  sourcecluster.GroupQuery

	local        localGroups
	read         sourcecluster.GroupQueryResult
	origins      mirror.Origins // the source's, once loadOrigins has been called
	askedOrigins bool

	report    kctlmsg.MirrorMetadata
	waiting   []kctlmsg.MirrorNote
	unwritten bool // see NeedsRetry
}

// wait adds a note that is shown in the status and blocks a cutover.
func (r *groupsRound) wait(n kctlmsg.MirrorNote) {
	r.report.Skipped, r.waiting = append(r.report.Skipped, n), append(r.waiting, n)
}

func (r *groupsRound) loadOrigins(ctx context.Context) (err error) {
	if !r.askedOrigins {
		r.origins, err = sourcecluster.ReadOrigins(ctx, r.source, mirror.OriginsRequest(r.o.Image()))
		r.askedOrigins = true
	}
	return err
}

// skipTopicsCopiedFromHere takes out of the round each adopted topic that the source is itself
// copying from this cluster, because the source's offsets in it came from here.
func (r *groupsRound) skipTopicsCopiedFromHere(ctx context.Context) error {
	for mt := range r.mirror.Topics() {
		if mt.Adopted.Millis == 0 || !r.query.Topics[mt.Name] {
			continue
		}
		if err := r.loadOrigins(ctx); err != nil {
			return err
		}
		if origin, _ := r.origins.Topic(mt.Name); origin.Running && origin.SourceID == mt.ID.String() {
			delete(r.query.Topics, mt.Name)
			r.wait(notef("Group offsets for topic %s are not copied, because the source is mirroring that topic from "+
				"this cluster; stop one of the two mirrors with `kctl mirror failover`.", mt.Name))
		}
	}
	return nil
}

// run reads both clusters, and then copies the groups' settings, the removals and the offsets.
func (r *groupsRound) run(ctx context.Context) error {
	var listErr, settingsErr error
	r.local, listErr = r.listLocal(ctx, r.mirror.Version)
	r.query.Known = maps.Clone(r.seen)
	for _, g := range r.findLocalOnly() { // nothing has been read yet, so these are all that the mirror manages
		r.query.Known[g.ID] = cmp.Or(r.seen[g.ID], g.Group)
	}
	r.read = r.query.Read(ctx, r.source)
	earlier := r.report.Skipped
	r.report = groupsReport(r.read)
	r.report.Skipped = append(earlier, r.report.Skipped...)
	if listErr == nil && r.read.Err == nil {
		settingsErr = r.syncSettings(ctx)
	}
	removed := r.syncRemovals(ctx)
	done := r.send(ctx, r.offsetsToSend())
	for _, g := range done {
		r.clearChangedFlags(g)
	}
	added := r.rememberCopiedGroups(done)
	if listErr == nil {
		listErr = r.recordCopiedGroups(ctx, added || removed)
	}
	if listErr != nil {
		r.wait(notef("The groups of this cluster could not be compared with the source's: %s.", listErr))
	}
	return cmp.Or(r.read.Err, settingsErr)
}

// offsetsToSend returns the groups that have offsets at the source.
func (r *groupsRound) offsetsToSend() (due []*wire.PbSourceGroup) {
	for _, g := range r.read.All {
		if g.Err != nil {
			r.waiting, r.unwritten = append(r.waiting, unreadNote(g)), r.unwritten || !g.Denied()
			continue
		}
		// A consumer that assigns partitions to itself is not a member of its group. Only a change of its
		// offsets shows that it is still running.
		if r.rememberOffsets(g, r.query.Topics) {
			r.waiting = append(r.waiting, groupNotef(g.ID,
				"has just committed offsets on the source, so its consumers may still be running"))
		}
		if len(g.Offsets) > 0 {
			due = append(due, toProto(g))
		}
	}
	return due
}

// send sends groups to their coordinators, records the results, and returns the groups that are
// done.
func (r *groupsRound) send(ctx context.Context, groups []*wire.PbSourceGroup) (done []*sourcecluster.Group) {
	for _, g := range groups {
		g.CopiedTopics = r.copiedTopics(string(g.Id))
	}
	for i, result := range r.sendOffsets(ctx, r.mirror.Version, groups) {
		note := groupNotef(string(groups[i].Id), "%s", result.Reason)
		if result.Outcome != wire.PbGroupCopied_DONE {
			r.wait(note)
			r.unwritten = r.unwritten || result.Outcome == wire.PbGroupCopied_RETRY
			continue
		}
		done = append(done, r.read.Group(string(groups[i].Id)))
		if kctlmsg.Cause(result.Cause).Is(kctlmsg.CauseGroupSkipsRecords, result.Reason) {
			note.Kind = kctlmsg.MirrorNoteWarning
			r.wait(note)
		} else if result.Reason != "" {
			r.report.Skipped = append(r.report.Skipped, note)
		}
	}
	return done
}

// rememberOffsets stores a group's offsets in c.seen, and sets Changed on those that have changed
// since the coordinator last decided on them. It reports whether any offset is new or differs from
// the last read. The remembered offsets of topics that this round does not cover are kept.
func (c *Syncer) rememberOffsets(g *sourcecluster.Group, topics map[string]bool) (moved bool) {
	kept := *g
	kept.Offsets = nil
	if old := c.seen[g.ID]; old != nil {
		kept.Offsets = old.Offsets
	}
	for tp, o := range g.Offsets {
		old, ok := kept.Offsets[tp]
		moved = moved || !ok || old.Position != o.Position
		if ok {
			g.Offsets[tp] = old.WithPosition(o.Position)
		}
	}
	all := maps.Clone(g.Offsets)
	for tp, o := range kept.Offsets {
		if !topics[tp.Topic] {
			all[tp] = o
		}
	}
	kept.Offsets, c.seen[g.ID] = all, &kept
	if len(all) == 0 {
		delete(c.seen, g.ID)
	}
	return moved
}

// clearChangedFlags clears Changed on a group's offsets, once its coordinator has written or
// skipped them.
func (c *Syncer) clearChangedFlags(g *sourcecluster.Group) {
	for tp, o := range g.Offsets {
		o.Changed = false
		c.seen[g.ID].Offsets[tp] = o
	}
}

// sendOffsets sends each group's offsets to the group's local coordinator, and retries for a short
// time. It returns one result for each group, in the order of groups.
func (c *Syncer) sendOffsets(ctx context.Context, version uint64, groups []*wire.PbSourceGroup) []*wire.PbGroupCopied {
	results := make([]*wire.PbGroupCopied, len(groups))
	for try := 1; ; try++ {
		open := map[metadata.BrokerID][]int{}
		for i, g := range groups {
			if results[i].GetOutcome() == wire.PbGroupCopied_RETRY {
				to := c.coordinatorOf(string(g.Id))
				open[to] = append(open[to], i)
			}
		}
		var calls sync.WaitGroup
		for to, at := range open {
			calls.Go(func() {
				asked := make([]*wire.PbSourceGroup, len(at))
				for j, i := range at {
					asked[j] = groups[i]
				}
				for j, result := range c.sendOffsetsTo(ctx, to, version, asked) {
					results[at[j]] = result
				}
			})
		}
		calls.Wait()
		if try == writeTries || !slices.ContainsFunc(results, func(r *wire.PbGroupCopied) bool {
			return r.Outcome == wire.PbGroupCopied_RETRY
		}) {
			return results
		}
		if !timeutil.Sleep(ctx.Done(), writeRetryDelay) {
			return results
		}
	}
}

func (c *Syncer) coordinatorOf(id string) metadata.BrokerID {
	t, ok := c.o.Image().Topic(metadata.OffsetsTopic)
	if !ok {
		c.o.EnsureTopic()
		return metadata.NoBroker
	}
	return t.Partitions[group.PartitionFor(id, int32(len(t.Partitions)))].Leader
}

// sendOffsetsTo sends the offsets of groups to one coordinator, in as many calls as their size
// requires. It returns one result for each group.
func (c *Syncer) sendOffsetsTo(ctx context.Context, to metadata.BrokerID, version uint64, groups []*wire.PbSourceGroup,
) (results []*wire.PbGroupCopied) {
	for len(results) < len(groups) {
		q, size := &wire.PbCopyOffsets{Mirror: c.name, Version: version}, 0
		for next := len(results); next < len(groups) && size < maxCallBytes; next++ {
			q.Groups, size = append(q.Groups, groups[next]), size+proto.Size(groups[next])
		}
		a, err := c.callCoordinator(ctx, to, q)
		if err != nil || len(a.Groups) != len(q.Groups) {
			failed := retryResult(cmp.Or(err, errors.New("the group coordinator returned no result for the group")))
			a = &wire.PbOffsetsCopied{Groups: slices.Repeat([]*wire.PbGroupCopied{failed}, len(q.Groups))}
		}
		results = append(results, a.Groups...)
	}
	return results
}

func (c *Syncer) callCoordinator(ctx context.Context, to metadata.BrokerID, q *wire.PbCopyOffsets,
) (*wire.PbOffsetsCopied, error) {
	switch {
	case to == c.o.ID:
		return c.commitCopiedOffsets(ctx, q), nil
	case to == metadata.NoBroker || c.o.Link == nil:
		return nil, errors.New("a partition of " + metadata.OffsetsTopic + " has no leader in the destination cluster")
	}
	a, err := wire.MirrorGroupOffsetsRPC.Call(ctx, c.o.Link, to, q)
	if err != nil {
		return nil, fmt.Errorf("broker %d: %w", to, err)
	}
	return a, nil
}

// toProto returns a group's offsets as a message for its coordinator.
func toProto(g *sourcecluster.Group) *wire.PbSourceGroup {
	out := &wire.PbSourceGroup{Id: []byte(g.ID), Share: g.IsShare()}
	for _, tp := range sortedPartitions(g.Offsets) {
		o := g.Offsets[tp]
		out.Offsets = append(out.Offsets, &wire.PbSourceOffset{
			Topic: tp.Topic, Partition: tp.Partition, Offset: o.Offset, LeaderEpoch: o.LeaderEpoch,
			Metadata: []byte(o.Metadata), Changed: o.Changed,
		})
	}
	return out
}

func sortedPartitions[V any](m map[group.TopicPartition]V) []group.TopicPartition {
	return slices.SortedFunc(maps.Keys(m), func(a, b group.TopicPartition) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
}
