package audit

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/karstlog/karst/archive"
	"github.com/karstlog/karst/archive/backup/points"
	"github.com/karstlog/karst/archive/objects"
	"github.com/karstlog/karst/archive/stored"
	"github.com/karstlog/karst/cluster/metadata"
)

const (
	// A pass covers the newest complete backups, the oldest one, the newest of those that never
	// expire, and those in which something was found. Reading all would cost a request for each
	// backup and partition, and those in between have nearly the same pieces.
	newestBackups, keptBackups, reportedBackups = 2, 16, 16
	// listedAlone is the most partitions that are listed one by one, and not with the whole store.
	listedAlone = 8
)

// pass is one look at the store.
type pass struct {
	*Auditor
	q       *request
	im      *metadata.Image
	line    archive.Line
	backups []archive.PointHead // those that the pass covers, oldest first
	parts   map[metadata.PartitionID]*part
	broken  []Loss // the backups whose own object is damaged
}

func (a *Auditor) pass(ctx context.Context, q *request) error {
	im, err := a.o.Image(ctx)
	if err != nil {
		return err
	}
	claim := metadata.ArchivesOf(im).Claim()
	if r := metadata.RestoreOf(im); claim.State != metadata.ClaimHeld || r.UnderWay() && r.Whole {
		return errNotNow
	}
	p := &pass{Auditor: a, q: q, im: im, parts: map[metadata.PartitionID]*part{}}
	l, err := a.o.Scan(ctx)
	if err == nil {
		err = p.checkOwner(ctx, l)
	}
	if err == nil {
		p.line, err = points.NewHistory(a.o.Store).LineOf(ctx, claim.Generation)
	}
	if err == nil {
		err = p.findNeeds(ctx, l)
	}
	if err == nil {
		err = p.list(ctx)
	}
	if err == nil && q.depth > Known {
		err = p.sample(ctx)
	}
	if err != nil {
		return err
	}
	return p.checkAndMend(ctx)
}

// findNeeds finds the catalogs that the cluster and the chosen backups name.
func (p *pass) findNeeds(ctx context.Context, l points.Listing) error {
	p.mu.Lock()
	if p.mu.claim != metadata.ArchivesOf(p.im).Claim() {
		p.q.depth = max(p.q.depth, Listed)
	}
	reported := maps.Clone(p.q.backups)
	for _, loss := range p.mu.found {
		reported[loss.Backup] = true
	}
	p.mu.Unlock()
	chosen := p.choose(l.Heads, reported)
	// An older backup that moves up may become the good one, so all its partitions must be looked at.
	if slices.ContainsFunc(chosen, func(h archive.PointHead) bool {
		return !slices.Contains(p.covered, h) && len(p.covered) > 0 &&
			archive.ComparePoints(h, p.covered[len(p.covered)-1]) < 0
	}) {
		p.q.depth = max(p.q.depth, Listed)
	}
	for k := range p.q.suspects {
		p.retry[k.Partition] = true
	}
	for id, pointer := range metadata.ArchivesOf(p.im).Pointers() {
		p.need(p.im, id, use{Pointer: pointer})
	}
	for _, h := range chosen {
		point, err := points.Read(ctx, p.o.Store, h.Name)
		switch {
		case errors.Is(err, objects.ErrNotFound):
			continue
		case stored.Gone(err):
			p.broken = append(p.broken, Loss{Object: archive.Key{Kind: archive.KindPoint, Name: h.Name}, Backup: h.Name})
		case err != nil:
			return err
		default:
			for id, pointer := range point.Pointers() {
				p.need(point.Image, id, use{pointer, h.Name})
			}
		}
		p.backups = append(p.backups, h)
	}
	for _, u := range l.Unreadable {
		if stored.Gone(u.Err) {
			p.broken = append(p.broken, Loss{Object: archive.Key{Kind: archive.KindPoint, Name: u.Name}, Backup: u.Name})
		}
	}
	return nil
}

// choose returns the backups that a pass covers, oldest first.
func (p *pass) choose(heads []archive.PointHead, reported map[metadata.ObjectName]bool) (chosen []archive.PointHead) {
	now := p.o.Now().UnixMilli()
	oldest := slices.IndexFunc(heads, func(h archive.PointHead) bool {
		// After a loss, a backup that has expired may be the only good one.
		return p.mayBeGood(h) && (h.ExpiresMillis > now || len(reported) > 0 && !h.Kept())
	})
	var newest, kept, named int
	for i, h := range slices.Backward(heads) {
		switch {
		case p.mayBeGood(h) && newest < newestBackups:
			newest++
		case h.Kept() && kept < keptBackups:
			kept++
		case reported[h.Name] && named < reportedBackups:
			named++
		case i != oldest:
			continue
		}
		chosen = append(chosen, h)
	}
	slices.Reverse(chosen)
	return chosen
}

func (p *pass) mayBeGood(h archive.PointHead) bool {
	return !h.Partial && !p.line.Abandons(h)
}

// need adds a use to a partition, if the pass covers that. im has the partition's topic.
func (p *pass) need(im *metadata.Image, id metadata.PartitionID, u use) {
	t, ok := im.TopicByID(id.Topic)
	if !ok || !u.Exists() || p.q.depth == Known && !p.retry[id] {
		return
	}
	if p.parts[id] == nil {
		p.parts[id] = &part{
			pass: p, Store: p.o.Store, ID: id, topic: t.Name, topicIn: im,
			suspects: map[metadata.ObjectName]int64{}, keyless: map[metadata.ObjectName]bool{},
		}
		maps.Copy(p.parts[id].suspects, p.damaged[id])
	}
	p.parts[id].uses = append(p.parts[id].uses, u)
}

// list gives each partition its objects in the store, and the suspects among them. It deletes the
// damage marks of pieces that are gone.
func (p *pass) list(ctx context.Context) error {
	for k := range p.q.suspects {
		if part := p.parts[k.Partition]; part != nil {
			part.suspect(k)
		}
	}
	if p.q.depth == Known && len(p.parts) <= listedAlone {
		return each(p.all(), func(part *part) error { return part.list(ctx) })
	}
	var marked []archive.Key
	if err := p.o.Store.List(ctx, archive.TopicsPrefix, func(o objects.Object) error {
		k, marks, ok := parse(o.Name)
		if part := p.parts[k.Partition]; ok && part != nil {
			part.note(k, marks, o.Size)
		}
		if marks && p.q.depth > Known {
			marked = append(marked, k)
		}
		return nil
	}); err != nil {
		return err
	}
	for _, k := range marked {
		if err := p.o.Store.GetRange(ctx, k.String(), 0, make([]byte, 1)); errors.Is(err, objects.ErrNotFound) {
			p.dropMark(ctx, k)
		}
	}
	return nil
}

// parse parses the key of a piece or a catalog, or that of a piece's damage mark.
func parse(name string) (k archive.Key, marks, ok bool) {
	if k, ok := archive.ParseDamageMark(name); ok {
		return k, true, true
	}
	k, ok = archive.ParseKey(name)
	return k, false, ok
}

func (p *pass) dropMark(ctx context.Context, piece archive.Key) {
	_ = p.o.Store.Delete(ctx, archive.DamageMarkKey(piece)) // a mark that stays costs one more read
}

func (p *pass) all() []*part { return slices.Collect(maps.Values(p.parts)) }

func each(parts []*part, do func(*part) error) error {
	return points.Each(len(parts), func(i int) error { return do(parts[i]) })
}

// checkAndMend finds the losses and publishes them. It then mends them, and publishes what is left.
func (p *pass) checkAndMend(ctx context.Context) error {
	parts := p.all()
	if err := each(parts, func(part *part) error { return part.checkIfChanged(ctx) }); err != nil {
		return err
	}
	lossy := slices.DeleteFunc(slices.Clone(parts), func(part *part) bool { return len(part.losses) == 0 })
	if len(lossy) > 0 {
		p.publish(false)
	}
	err := each(lossy, func(part *part) error { return part.mend(ctx) })
	if p.q.depth > Known {
		clear(p.clean)
		clear(p.damaged)
	}
	clear(p.retry)
	for _, part := range parts {
		delete(p.clean, part.ID)
		delete(p.damaged, part.ID)
		if len(part.losses) == 0 {
			p.clean[part.ID] = part.digest()
			continue
		}
		p.damaged[part.ID] = part.suspects
		if err != nil || part.failure != nil || slices.ContainsFunc(part.losses, Loss.live) {
			p.retry[part.ID] = true
		}
	}
	p.publish(true)
	return err
}

// publish makes the pass's findings the auditor's state. tried says that it has tried to mend them.
func (p *pass) publish(tried bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	found := slices.Clone(p.broken)
	for _, l := range p.mu.found { // of the partitions that this pass has not covered
		covered := p.q.depth > Known || p.parts[l.Object.Partition] != nil || l.Object.Kind == archive.KindPoint
		if !covered && slices.ContainsFunc(p.backups, func(h archive.PointHead) bool { return h.Name == l.Backup }) {
			found = append(found, l)
		}
	}
	for _, part := range p.parts {
		found = append(found, part.losses...)
	}
	damaged := map[metadata.ObjectName]bool{}
	for _, l := range found {
		damaged[l.Backup] = true
	}
	p.mu.good = archive.PointHead{}
	for _, h := range p.backups {
		if p.mayBeGood(h) && !damaged[h.Name] {
			p.mu.good = h
		}
	}
	// A backup that was made during the pass has what the cluster's archive has.
	if w := p.mu.written; w.TimeMillis != 0 && !damaged[w.Name] && !slices.ContainsFunc(found, Loss.live) {
		p.mu.good = w
	}
	p.mu.found, p.mu.claim, p.q.doubts = found, metadata.ArchivesOf(p.im).Claim(), false
	p.mu.line, p.covered = p.line, p.backups
	if tried {
		p.mu.lost = found
	}
	if p.q.depth > Known {
		p.mu.checked = p.o.Now()
	}
}
