package sim

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/test/internal/check"
)

// partitionOracle tracks the records of one partition that were committed or acknowledged, and must
// not be lost.
type partitionOracle struct {
	recs       []rec           // committed; the index is the offset
	durableEnd int64           // records below this offset must survive; later ones may be lost
	acked      map[int64]int64 // value by offset, acknowledged with acks=all
	leaders    map[metadata.LeaderEpoch]uuid.UUID
	current    *replica // leads in the newest epoch
	epoch      metadata.LeaderEpoch

	usedCache bool                 // a leader has used karst.durability=cache
	minISR    int                  // lowest min.insync.replicas since all replicas were in sync
	lostData  map[*node]bool       // nodes that lost power or a disk since they were in sync
	corrupted *node                // one of lostData: its files were corrupted, which it may not have noticed
	losses    int                  // number of unavoidable data losses
	lostIn    metadata.LeaderEpoch // of the leader that revealed the last one

	beforeLoss   []rec // recs before the last loss
	lossAllowed  bool  // some loss was allowed
	emptied      bool  // see injector.emptyReplicas
	lossReported bool  // a broker has reported a loss

	syncedBeforeReassign int64 // the only replica's synced end when its reassignment began; survives power loss
	rebuildCount         rebuildCount
	handover             *handover // the last one

	archived int64                // the end offset of the archive; no loss is allowed below this offset
	deleted  int64                // the highest log start that was ever requested
	unclean  metadata.LeaderEpoch // of the last unclean election
	// lostSynced is set once a disk was lost or an election was unclean. That can lose synced
	// markers, whose outcomes are no longer stored anywhere. undecided is set if a transaction is
	// then open at the log's end. Such a transaction hangs, or gets the outcome of its producer's
	// next one.
	lostSynced, undecided bool
}

func lossesIn(w *World) (n int) {
	for _, t := range w.oracles {
		n += t.losses
	}
	return n
}

func (w *World) oracleOf(p part) *partitionOracle {
	t := w.oracles[p]
	if t == nil {
		t = &partitionOracle{acked: map[int64]int64{}, leaders: map[metadata.LeaderEpoch]uuid.UUID{}, epoch: -1, lostData: map[*node]bool{}}
		t.minISR = minInsync(w.newestImage(), p.name)
		w.oracles[p] = t
		w.parts = append(w.parts, p)
	}
	return t
}

func (p part) checkPartition() check.Partition {
	return check.Partition{Topic: fmt.Sprintf("%s/%s", p.name, p.topic), Index: p.index}
}

// imageAt returns the reference image after the entry at index.
func (w *World) imageAt(index int) *metadata.Image {
	for len(w.images) <= index {
		i := len(w.images)
		im := w.images[i-1]
		for _, p := range w.raft.log[i-1].proposals {
			for _, c := range p.commands {
				next, d, err := im.Apply(uint64(i), c)
				if w.traceOut != nil {
					w.traceCommand(i, c, d, err)
				}
				if err == nil {
					w.checkDelta(im, next, d, c)
					w.noteDecision(c, uint64(i))
					w.trackMirrors(d)
					if w.store != nil {
						w.store.noteCommand(im, next, d, c)
					}
				}
				im = next
			}
		}
		w.images = append(w.images, im)
	}
	return w.images[index]
}

// snapshotAt is the image at index as a broker reads it from a snapshot.
func (w *World) snapshotAt(index int) *metadata.Image {
	var file bytes.Buffer
	err := w.imageAt(index).WriteSnapshot(&file)
	im, readErr := metadata.ReadSnapshot(&file)
	if err := errors.Join(err, readErr); err != nil {
		w.fail("snapshot at %d: %v", index, err)
		return w.imageAt(index)
	}
	return im
}

func (w *World) traceCommand(index int, c metadata.Command, d metadata.Delta, err error) {
	w.logf("%d: %T %v", index, c, err)
	if d.Txns {
		w.logf("    %+v", c)
	}
	for _, t := range d.Topics {
		if t.After == nil {
			continue
		}
		for i, p := range t.After.Partitions {
			if t.Before == nil || i >= len(t.Before.Partitions) || t.Before.Partitions[i].PartitionEpoch != p.PartitionEpoch {
				w.logf("    %s-%d: leader %d epoch %d, isr %v elr %v, last known %v %v, replicas %v adding %v removing %v, partition epoch %d", t.Name, i,
					p.Leader, p.LeaderEpoch, p.ISR, p.ELR, p.LastKnown, p.Unverified, p.Replicas, p.Adding, p.Removing, p.PartitionEpoch)
			}
		}
	}
}

// newestImage returns the image after all committed entries.
func (w *World) newestImage() *metadata.Image { return w.imageAt(len(w.raft.log)) }

// checkImage checks that a node's image equals the reference image.
func (w *World) checkImage(n *node) {
	want := w.imageAt(n.applied)
	if n.image.Checksum() != want.Checksum() {
		w.fail("broker %d has another image at %d: checksum %x, another broker %x", n.id, n.applied, n.image.Checksum(), want.Checksum())
	}
}

// checkDelta checks a command's partition changes against the rules for epochs.
func (w *World) checkDelta(_, after *metadata.Image, d metadata.Delta, c metadata.Command) {
	for _, t := range d.Topics {
		if t.Before == nil || t.After == nil {
			continue
		}
		for i := range t.Before.Partitions {
			a, b := &t.Before.Partitions[i], &t.After.Partitions[i]
			if a.PartitionEpoch == b.PartitionEpoch && a.LeaderEpoch == b.LeaderEpoch && a.Leader == b.Leader && slices.Equal(a.ISR, b.ISR) {
				continue
			}
			if why := invalidTransition(a, b, after); why != "" {
				w.fail("%s-%d: %T: %s: %+v became %+v", t.Name, i, c, why, *a, *b)
			}
		}
	}
}

func invalidTransition(a, b *metadata.Partition, after *metadata.Image) string {
	switch {
	case b.PartitionEpoch <= a.PartitionEpoch:
		return "a change without a new partition epoch"
	case b.LeaderEpoch < a.LeaderEpoch:
		return "the leader epoch went back"
	case b.Leader != a.Leader && b.LeaderEpoch == a.LeaderEpoch:
		return "another leader in the same epoch"
	case b.Leader != metadata.NoBroker && !slices.Contains(b.ISR, b.Leader):
		return "the leader is not in sync"
	case len(b.ISR)+len(b.ELR) == 0:
		return "nobody is left who may have everything"
	}
	for _, id := range b.ISR {
		x, ok := after.Broker(id)
		// Among unverified logs, the longest one leads even on a draining broker, because any other
		// would lose more records.
		recovered := a.Unverified && id == b.Leader
		if joined := !slices.Contains(a.ISR, id) && !slices.Contains(a.ELR, id); joined && (!ok || x.Fenced || x.Draining && !recovered) {
			return fmt.Sprintf("broker %d joined the in-sync set although it may not", id)
		}
	}
	return ""
}

// checkAppend checks that only one incarnation appends in each leader epoch.
func (w *World) checkAppend(r *replica) {
	t := w.oracleOf(r.part)
	if who, ok := t.leaders[r.view.LeaderEpoch]; ok && who != r.n.incarnation {
		w.fail("%s: two leaders append in epoch %d", r, r.view.LeaderEpoch)
	}
	t.leaders[r.view.LeaderEpoch] = r.n.incarnation
}

// checkLeader checks that a new leader has all committed and acknowledged records.
func (w *World) checkLeader(r *replica) {
	w.checkAppend(r)
	t := w.oracleOf(r.part)
	topic, ok := w.newestImage().TopicByID(r.part.topic)
	if !ok || w.diskLossOracle != nil || topic.Partitions[r.part.index].LeaderEpoch > r.view.LeaderEpoch {
		return // its image is stale, so no replica follows it
	}
	if t.unclean > max(t.epoch, 0) {
		t.lostSynced = true
		w.allowLossFrom(r.part, t, 0)
	}
	if r.view.LeaderEpoch > t.epoch {
		t.current, t.epoch = r, r.view.LeaderEpoch
	}
	if c := w.mirrors[r.part]; c != nil {
		c.checkLeader(r)
		return
	}
	if same := commonPrefix(logContents{r.base, r.recs}, t.recs); same >= t.durableEnd && same < int64(len(t.recs)) {
		if same < t.syncedBeforeReassign {
			w.fail("%s leads with %d offsets, but %d were synced before the partition moved", r, same, t.syncedBeforeReassign)
		}
		w.logf("%s-%d: lost from %d to %d", r.part.name, r.part.index, same, len(t.recs))
		t.undecided = t.undecided || t.lostSynced && w.store != nil && endsOpen(w, t.recs[:same])
		t.beforeLoss, t.recs = t.recs, slices.Clone(t.recs[:same])
		t.losses, t.lostIn = t.losses+1, r.view.LeaderEpoch
	}
	w.checkHasCommitted(r, t, 0)
	w.restoreLostRecords(r, t)
}

// restoreLostRecords counts records as committed again if an earlier leader had lost them and this
// one has them.
func (w *World) restoreLostRecords(r *replica, t *partitionOracle) {
	known, hw := len(t.recs), int(max(r.log.HighWatermark(), r.log.TombstoneRemovals().CompactedBelow()))
	if hw <= known || hw > len(t.beforeLoss) || !slices.Equal(t.recs, t.beforeLoss[:known]) {
		return
	}
	t.recs = slices.Clone(t.beforeLoss[:hw])
	for _, n := range w.nodes {
		if other := n.replicas[r.part]; other != nil {
			if err := other.readBack(); err != nil { // see fillGap
				w.fail("%v", err)
			}
		}
	}
	w.checkHasCommitted(r, t, 0)
}

func (w *World) checkHasCommitted(r *replica, t *partitionOracle, from int64) {
	for i := max(from, r.base); i < int64(len(t.recs)); i++ { // below the base they were deleted
		if got, ok := r.at(i); !ok || got != t.recs[i] {
			w.fail("%s leads epoch %d without committed offset %d: has %v (%v), committed is %v; log %d to %d", r, r.view.LeaderEpoch, i, got, ok,
				t.recs[i], r.base, r.log.End())
			return
		}
	}
	for _, offset := range sortedKeys(t.acked) {
		if got, ok := r.at(offset); offset >= r.base && offset >= from && (!ok || got.value != t.acked[offset]) {
			w.fail("%s leads epoch %d without acknowledged offset %d: has %v (%v), acknowledged value %d", r, r.view.LeaderEpoch, offset, got, ok, t.acked[offset])
			return
		}
	}
}

func sortedKeys[V any](m map[int64]V) []int64 {
	ks := make([]int64, 0, len(m))
	for k := range m {
		ks = append(ks, k)
	}
	slices.Sort(ks)
	return ks
}

func (r *replica) at(offset int64) (rec, bool) {
	if offset < r.base || offset >= r.base+int64(len(r.recs)) {
		return rec{}, false
	}
	return r.recs[offset-r.base], true
}

// checkCommitted checks that a replica matches the committed records up to its high watermark.
func (w *World) checkCommitted(r *replica, hw int64) {
	t := w.oracleOf(r.part)
	for i := max(r.base, r.checked); i < hw; i++ {
		got, ok := r.at(i)
		if !ok {
			w.fail("%s: high watermark %d above what is there, %d", r, hw, i)
			return
		}
		w.hashIntoTrace(uint64(i), uint64(got.value), uint64(got.epoch))
		// Archiving raises durableEnd again, while a replica may not have learned of the loss yet.
		stale := i >= t.durableEnd && r.view.LeaderEpoch < t.epoch || w.store != nil && r.view.LeaderEpoch < t.lostIn
		switch {
		case stale && (i >= int64(len(t.recs)) || t.recs[i] != got) && t.losses > 0:
			return // from before an allowed data loss
		case i < int64(len(t.recs)) && t.recs[i] != got:
			w.fail("%s: committed offset %d holds %v, elsewhere %v", r, i, got, t.recs[i])
			return
		case i > int64(len(t.recs)):
			w.fail("%s: committed offset %d, the committed log ends at %d", r, i, len(t.recs))
			return
		case i == int64(len(t.recs)):
			t.recs = append(t.recs, got)
			w.checkMarker(r.part, t)
			if c := t.current; c != nil && c != r && c.leader != nil && c.n.up && c.view.LeaderEpoch > r.view.LeaderEpoch {
				w.checkHasCommitted(c, t, i)
			}
		}
	}
	r.checked = max(r.checked, hw)
	if r == t.current && len(t.lostData) == 0 {
		t.durableEnd = max(t.durableEnd, hw)
	}
}

// noteTruncation makes the checks verify the offsets from the truncation point on again.
func (w *World) noteTruncation(r *replica, to int64) { r.checked = min(r.checked, to) }

// checkConsumed checks that a consumer gets only committed records. A deposed leader is exempt
// after an allowed data loss.
func (w *World) checkConsumed(p part, epoch metadata.LeaderEpoch, offset int64, x rec) {
	t := w.oracleOf(p)
	if t.losses > 0 && (offset >= t.durableEnd || epoch < t.epoch) {
		return
	}
	if offset >= int64(len(t.recs)) || t.recs[offset] != x {
		w.fail("%s-%d: a consumer was given %v at %d, which is not what is committed", p.name, p.index, x, offset)
	}
}

// checkReadable fails if the current leader reports a committed offset as out of range.
func (w *World) checkReadable(r *replica, from int64) {
	if t := w.oracleOf(r.part); from <= int64(len(t.recs)) && r == t.current {
		w.fail("%s: a consumer at %d is out of range, the log ends at %d", r, from, r.log.End())
	}
}

// acked records an acknowledgement.
func (w *World) acked(p part, ws []check.Write, offset int64, acks int8) {
	if acks != -1 {
		return
	}
	w.ackCount += int64(len(ws))
	if w.onAck != nil {
		w.onAck(p, w.now-ws[0].Invoke)
	}
	t := w.oracleOf(p)
	for i, x := range ws {
		if w.losableValues[x.Value] {
			continue
		}
		if at := offset + int64(i); at < int64(len(t.recs)) && t.recs[at].value != x.Value && t.losses == 0 {
			w.fail("%s-%d: value %d was acknowledged at %d, where %d is committed", p.name, p.index, x.Value, at, t.recs[at].value)
		}
		t.acked[offset+int64(i)] = x.Value
	}
}

// accountForLoss determines which records must survive a power loss or a lost disk. All of them
// must, while fewer than min.insync.replicas machines have lost data since they were last in sync.
// Otherwise, only the records that the worst-hit machine retains must survive.
func (w *World) accountForLoss(n *node, wiped bool) {
	im := w.newestImage()
	for _, p := range w.parts {
		topic, ok := im.TopicByID(p.topic)
		if !ok || !slices.Contains(topic.Partitions[p.index].Replicas, n.id) {
			continue
		}
		t := w.oracleOf(p)
		if !wiped && !t.usedCache && im.TopicUsesFsync(p.name, w.o.Fsync) && (t.corrupted == nil || !n.suspectsLoss()) {
			continue // committed records were synced
		}
		if c := w.mirrors[p]; c != nil {
			c.committed = nil
		}
		if wiped {
			t.syncedBeforeReassign, t.lostSynced = 0, true
		}
		t.lostData[n] = true
		w.allowLossIfUnavoidable(p, &topic.Partitions[p.index])
	}
}

// allowLossIfUnavoidable allows the loss of the records that a partition's affected machines are
// missing, if at least min.insync.replicas machines are affected.
func (w *World) allowLossIfUnavoidable(p part, m *metadata.Partition) {
	t := w.oracleOf(p)
	if len(t.lostData) < min(t.minISR, minInsync(w.newestImage(), p.name), len(m.Replicas)) {
		return
	}
	keep := int64(len(t.recs))
	for _, x := range w.nodes {
		if t.lostData[x] {
			keep = min(keep, commonPrefix(x.contentsOf(p), t.recs))
		}
	}
	w.allowLossFrom(p, t, keep)
}

func (w *World) allowLossFrom(p part, t *partitionOracle, keep int64) {
	keep, t.lossAllowed = max(keep, t.archived), true
	w.logf("%s-%d: may lose what is at %d and above, committed is %d", p.name, p.index, keep, len(t.recs))
	t.durableEnd = min(t.durableEnd, keep)
	for _, x := range t.recs[min(keep, int64(len(t.recs))):] {
		w.losableValues[x.value] = true
	}
	for _, offset := range sortedKeys(t.acked) {
		if offset >= keep {
			w.losableValues[t.acked[offset]] = true
			delete(t.acked, offset)
		}
	}
	for _, x := range w.nodes {
		if r := x.replicas[p]; r != nil {
			r.checked = min(r.checked, keep)
		}
	}
}

// logContents is the records of a log, and the offset of the first.
type logContents struct {
	base int64
	recs []rec
}

// contentsOf returns what a machine has of a partition, in its process or on its disk.
func (n *node) contentsOf(p part) logContents {
	if r := n.replicas[p]; n.up && r != nil {
		return logContents{r.base, r.recs}
	}
	return n.logsAtExit[p]
}

// commonPrefix returns the offset up to which a log matches the committed records.
func commonPrefix(a logContents, committed []rec) int64 {
	i := min(a.base, int64(len(committed)))
	for i < int64(len(committed)) && i-a.base < int64(len(a.recs)) && a.recs[i-a.base] == committed[i] {
		i++
	}
	return i
}

// trim deletes records of a partition below an offset, as DeleteRecords does.
func (w *World) trim(r *replica) {
	hw, start := r.log.HighWatermark(), r.log.Start()
	if r.leader == nil || hw <= start || r.n.cannotWrite() {
		return
	}
	r.deleteBelow(start + 1 + w.rng.Int64N(hw-start))
}

// deleteBelow raises a leader's log start.
func (r *replica) deleteBelow(to int64) {
	w := r.n.w
	w.logf("%s: records below %d are deleted", r, to)
	r.advanceStart(to)
	t := w.oracleOf(r.part)
	t.deleted = max(t.deleted, to)
	for _, x := range t.recs[:min(to, int64(len(t.recs)))] {
		w.losableValues[x.value] = true
	}
	for _, offset := range sortedKeys(t.acked) {
		if offset < to {
			delete(t.acked, offset)
		}
	}
}

// noteResynced records machines that are in sync again.
func (w *World) noteResynced() {
	im := w.newestImage()
	for _, p := range w.parts {
		t := w.oracleOf(p)
		topic, ok := im.TopicByID(p.topic)
		if !ok {
			continue
		}
		m := &topic.Partitions[p.index]
		switch required := minInsync(im, p.name); {
		case required < t.minISR: // that empties the ELR, as in Kafka, even if the last ISR member has lost data
			t.minISR = required
			if len(m.ISR) == 1 && t.lostData[w.nodeByID(m.ISR[0])] {
				w.allowLossIfUnavoidable(p, m)
			}
		case len(m.ISR) == len(m.Replicas):
			t.minISR = required
		}
		for _, n := range w.nodes {
			if n == t.corrupted {
				if r := n.replicas[p]; r == nil || !r.tail.Verified() {
					continue
				}
				t.corrupted = nil
			}
			b, known := im.Broker(n.id)
			if t.lostData[n] && n.up && known && b.Incarnation == n.incarnation && m.Leader != metadata.NoBroker && slices.Contains(m.ISR, n.id) {
				delete(t.lostData, n)
			}
		}
	}
}

func minInsync(im *metadata.Image, topic string) int {
	n, err := strconv.Atoi(im.Configs(metadata.Resource{Type: metadata.ResourceTopic, Name: topic})["min.insync.replicas"])
	if err != nil {
		return 1
	}
	return n
}
