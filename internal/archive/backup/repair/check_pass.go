package repair

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/backup/backupstore"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/storereader"
)

const (
	// A pass covers the newest complete backups, the oldest one, the newest of those that never
	// expire, and those with a reported loss. Reading all backups would cost a request for each
	// backup and partition, and the ones in between reference nearly the same data objects.
	newestBackups, nonExpiringBackups, reportedBackups = 2, 16, 16
	// maxListedIndividually is the maximum number of partitions that are listed one by one, instead
	// of listing the whole store.
	maxListedIndividually = 8
)

// pass is one run of the integrity check.
type pass struct {
	*Checker
	q              *request
	im             *metadata.Image
	lineage        archive.GenerationLineage
	backups        []archive.BackupHeader // the backups that the pass covers, oldest first
	parts          map[metadata.PartitionID]*partitionCheck
	corruptBackups []LostObject // the backups whose own object is corrupt
}

func (a *Checker) pass(ctx context.Context, q *request) error {
	im, err := a.o.Image(ctx)
	if err != nil {
		return err
	}
	claim := metadata.ArchivesOf(im).Ownership()
	if r := metadata.RestoreOf(im); claim.State != metadata.OwnershipHeld || r.InProgress() && r.WholeCluster {
		return errNotReady
	}
	p := &pass{Checker: a, q: q, im: im, parts: map[metadata.PartitionID]*partitionCheck{}}
	l, err := a.o.Scan(ctx)
	if err == nil {
		err = p.checkOwner(ctx, l)
	}
	if err == nil {
		p.lineage, err = backupstore.NewHistory(a.o.Store).LineageOf(ctx, claim.Generation)
	}
	if err == nil {
		err = p.findReferences(ctx, l)
	}
	if err == nil {
		err = p.list(ctx)
	}
	if err == nil && q.depth > CheckDepthSuspectPartitions {
		err = p.sample(ctx)
	}
	if err != nil {
		return err
	}
	return p.checkAndRepair(ctx)
}

// findReferences finds the catalogs that the cluster and the chosen backups reference.
func (p *pass) findReferences(ctx context.Context, l backupstore.Listing) error {
	p.mu.Lock()
	if p.mu.claim != metadata.ArchivesOf(p.im).Ownership() {
		p.q.depth = max(p.q.depth, CheckDepthListAndSample)
	}
	reported := maps.Clone(p.q.backups)
	for _, loss := range p.mu.found {
		reported[loss.Backup] = true
	}
	p.mu.Unlock()
	chosen := p.choose(l.Headers, reported)
	// An older backup that is newly covered may become the last good one, so all its partitions
	// must be checked.
	if slices.ContainsFunc(chosen, func(h archive.BackupHeader) bool {
		return !slices.Contains(p.covered, h) && len(p.covered) > 0 &&
			archive.CompareBackups(h, p.covered[len(p.covered)-1]) < 0
	}) {
		p.q.depth = max(p.q.depth, CheckDepthListAndSample)
	}
	for k := range p.q.suspects {
		p.retry[k.Partition] = true
	}
	for id, pointer := range metadata.ArchivesOf(p.im).Pointers() {
		p.addReference(p.im, id, reference{ArchivePointer: pointer})
	}
	for _, h := range chosen {
		backup, err := backupstore.Read(ctx, p.o.Store, h.Name)
		switch {
		case errors.Is(err, objstore.ErrNotFound):
			continue
		case storereader.IsMissingOrCorrupt(err):
			p.corruptBackups = append(p.corruptBackups, LostObject{
				Object: archive.ObjectKey{Kind: archive.KindBackup, Name: h.Name}, Backup: h.Name,
			})
		case err != nil:
			return err
		default:
			for id, pointer := range backup.ArchivePointers() {
				p.addReference(backup.Image, id, reference{pointer, h.Name})
			}
		}
		p.backups = append(p.backups, h)
	}
	for _, u := range l.Unreadable {
		if storereader.IsMissingOrCorrupt(u.Err) {
			p.corruptBackups = append(p.corruptBackups, LostObject{
				Object: archive.ObjectKey{Kind: archive.KindBackup, Name: u.Name}, Backup: u.Name,
			})
		}
	}
	return nil
}

// choose returns the backups that a pass covers, oldest first.
func (p *pass) choose(heads []archive.BackupHeader, reported map[metadata.ObjectName]bool) (chosen []archive.BackupHeader) {
	now := p.o.Now().UnixMilli()
	oldest := slices.IndexFunc(heads, func(h archive.BackupHeader) bool {
		// After a loss, a backup that has expired may be the only good one.
		return p.mayBeGood(h) && (h.ExpiresMillis > now || len(reported) > 0 && !h.NeverExpires())
	})
	var newest, kept, named int
	for i, h := range slices.Backward(heads) {
		switch {
		case p.mayBeGood(h) && newest < newestBackups:
			newest++
		case h.NeverExpires() && kept < nonExpiringBackups:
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

func (p *pass) mayBeGood(h archive.BackupHeader) bool {
	return !h.Partial && !p.lineage.ExcludesBackup(h)
}

// addReference adds a reference to a partition, if the pass covers that partition. im contains the
// partition's topic.
func (p *pass) addReference(im *metadata.Image, id metadata.PartitionID, u reference) {
	t, ok := im.TopicByID(id.Topic)
	if !ok || !u.Exists() || p.q.depth == CheckDepthSuspectPartitions && !p.retry[id] {
		return
	}
	if p.parts[id] == nil {
		p.parts[id] = &partitionCheck{
			pass: p, Store: p.o.Store, ID: id, topic: t.Name, topicImage: im,
			suspects: map[metadata.ObjectName]int64{}, keyMissing: map[metadata.ObjectName]bool{},
		}
		maps.Copy(p.parts[id].suspects, p.corrupt[id])
	}
	p.parts[id].refs = append(p.parts[id].refs, u)
}

// list lists the store, and assigns each partition its objects and the suspects among them. It
// deletes the corruption marks of data objects that no longer exist.
func (p *pass) list(ctx context.Context) error {
	for k := range p.q.suspects {
		if part := p.parts[k.Partition]; part != nil {
			part.suspect(k)
		}
	}
	if p.q.depth == CheckDepthSuspectPartitions && len(p.parts) <= maxListedIndividually {
		return forEachPartition(p.all(), func(part *partitionCheck) error { return part.list(ctx) })
	}
	var marked []archive.ObjectKey
	if err := p.o.Store.List(ctx, archive.TopicsPrefix, func(o objstore.Object) error {
		k, marks, ok := parseListedKey(o.Name)
		if part := p.parts[k.Partition]; ok && part != nil {
			part.addListed(k, marks, o.Size)
		}
		if marks && p.q.depth > CheckDepthSuspectPartitions {
			marked = append(marked, k)
		}
		return nil
	}); err != nil {
		return err
	}
	for _, k := range marked {
		if err := p.o.Store.GetRange(ctx, k.String(), 0, make([]byte, 1)); errors.Is(err, objstore.ErrNotFound) {
			p.dropMark(ctx, k)
		}
	}
	return nil
}

// parseListedKey parses the key of a data object, a catalog or a corruption mark.
func parseListedKey(name string) (k archive.ObjectKey, marks, ok bool) {
	if k, ok := archive.ParseCorruptionMark(name); ok {
		return k, true, true
	}
	k, ok = archive.ParseObjectKey(name)
	return k, false, ok
}

func (p *pass) dropMark(ctx context.Context, obj archive.ObjectKey) {
	_ = p.o.Store.Delete(ctx, archive.CorruptionMarkKey(obj)) // a leftover mark costs one more read
}

func (p *pass) all() []*partitionCheck { return slices.Collect(maps.Values(p.parts)) }

func forEachPartition(parts []*partitionCheck, do func(*partitionCheck) error) error {
	return backupstore.ForEachParallel(len(parts), func(i int) error { return do(parts[i]) })
}

// checkAndRepair finds the losses and publishes them. It then repairs them, and publishes those
// that remain.
func (p *pass) checkAndRepair(ctx context.Context) error {
	parts := p.all()
	if err := forEachPartition(parts, func(part *partitionCheck) error { return part.checkIfChanged(ctx) }); err != nil {
		return err
	}
	lossy := slices.DeleteFunc(slices.Clone(parts), func(part *partitionCheck) bool { return len(part.losses) == 0 })
	if len(lossy) > 0 {
		p.publish(false)
	}
	err := forEachPartition(lossy, func(part *partitionCheck) error { return part.repair(ctx) })
	if p.q.depth > CheckDepthSuspectPartitions {
		clear(p.clean)
		clear(p.corrupt)
	}
	clear(p.retry)
	for _, part := range parts {
		delete(p.clean, part.ID)
		delete(p.corrupt, part.ID)
		if len(part.losses) == 0 {
			p.clean[part.ID] = part.digest()
			continue
		}
		p.corrupt[part.ID] = part.suspects
		if err != nil || part.failure != nil || slices.ContainsFunc(part.losses, LostObject.live) {
			p.retry[part.ID] = true
		}
	}
	p.publish(true)
	return err
}

// publish makes the pass's results the Checker's state. tried indicates that the pass has tried to
// repair the losses.
func (p *pass) publish(tried bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	found := slices.Clone(p.corruptBackups)
	for _, l := range p.mu.found { // keep the losses of partitions that this pass has not covered
		covered := p.q.depth > CheckDepthSuspectPartitions || p.parts[l.Object.Partition] != nil || l.Object.Kind == archive.KindBackup
		if !covered && slices.ContainsFunc(p.backups, func(h archive.BackupHeader) bool { return h.Name == l.Backup }) {
			found = append(found, l)
		}
	}
	for _, part := range p.parts {
		found = append(found, part.losses...)
	}
	corrupt := map[metadata.ObjectName]bool{}
	for _, l := range found {
		corrupt[l.Backup] = true
	}
	p.mu.good = archive.BackupHeader{}
	for _, h := range p.backups {
		if p.mayBeGood(h) && !corrupt[h.Name] {
			p.mu.good = h
		}
	}
	// A backup that was made during the pass references the same objects as the cluster's archive.
	if w := p.mu.written; w.TimeMillis != 0 && !corrupt[w.Name] && !slices.ContainsFunc(found, LostObject.live) {
		p.mu.good = w
	}
	p.mu.found, p.mu.claim, p.q.invalidates = found, metadata.ArchivesOf(p.im).Ownership(), false
	p.mu.lineage, p.covered = p.lineage, p.backups
	if tried {
		p.mu.lost = found
	}
	if p.q.depth > CheckDepthSuspectPartitions {
		p.mu.checked = p.o.Now()
	}
}
