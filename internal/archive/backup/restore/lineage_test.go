package restore

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/backup/backupstore"
	"github.com/karstlog/karst/internal/archive/storereader"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// ownerHistory simulates the successive owners of a store with one partition.
type ownerHistory struct {
	*oldPartition
	generation uint32
	unequal    bool // each generation's records have another size
	states     []ownerState
}

// ownerState is an owner at one of its backups.
type ownerState struct {
	log    oldPartition
	im     *metadata.Image
	epoch  int32
	backup metadata.ObjectName
}

func (s ownerState) pointer() metadata.ArchivePointer {
	return metadata.ArchivesOf(s.im).Pointer(s.log.id.Topic, 0)
}

func (r *testCluster) newOwnerHistory(unequal bool, settings ...string) *ownerHistory {
	d := &ownerHistory{oldPartition: r.oldCluster().topic("t", 1, settings...)[0], generation: 1, unequal: unequal}
	d.writeAndBackUp()
	d.writeAndBackUp()
	return d
}

func (d *ownerHistory) writeAndBackUp() {
	value := fmt.Sprint(d.generation)
	if d.unequal {
		value = strings.Repeat(value, int(d.generation))
	}
	d.append(0, nil, []byte(value))
	d.append(0, nil, []byte(value))
	backup := d.cluster.backUp()
	d.batches, d.uploaded, d.dataObjects = slices.Clip(d.batches), slices.Clip(d.uploaded), slices.Clip(d.dataObjects)
	d.states = append(d.states, ownerState{*d.oldPartition, d.cluster.im, d.cluster.epoch, backup})
}

// rollBack takes over the store at a backup. With exact, it also restores the first half of the
// next data object.
func (d *ownerHistory) rollBack(state int, exact bool) {
	c, s := d.cluster, d.states[state]
	d.generation++
	*d.oldPartition, c.epoch = s.log, int32(d.generation)*int32(metadata.EpochGapAfterIngest)
	d.adoptInNewCluster(d.generation, s.pointer())
	restore := &metadata.Restore{}
	restore.Generation, restore.Backup = d.generation, archive.FormatObjectName(s.backup)
	c.writeInterim()
	if later := d.states[state+1:]; exact && len(later) > 0 && later[0].backup.Generation == s.backup.Generation {
		b := later[0].log.batches[d.end]
		d.batches, d.end, restore.UntilMillis = append(d.batches, b), d.end+1, b.MaxTimestamp()
		d.upload()
	}
	origin, err := backupstore.GenerationOriginOfTakeover(c.testCluster.t.Context(), c.testCluster.store, restore, c.im)
	c.testCluster.must(err)
	c.testCluster.must(backupstore.WriteGenerationOrigin(c.testCluster.t.Context(), c.testCluster.store, origin))
}

// claim makes the cluster of a backup reclaim the store, unless it is the owner.
func (d *ownerHistory) claim(state int) {
	c, r, s := d.cluster, d.cluster.testCluster, d.states[state]
	for _, later := range d.states {
		if later.im.ClusterID() == s.im.ClusterID() {
			s = later
		}
	}
	plan, err := backupstore.PlanOwnershipClaim(r.t.Context(), r.store, s.im, true)
	r.must(err)
	if plan.Held {
		return
	}
	*d.oldPartition, c.im, c.epoch, d.generation = s.log, s.im, s.epoch, plan.Next.Generation
	held := metadata.StoreOwnership{State: metadata.OwnershipHeld, Generation: d.generation}
	c.apply(metadata.SetStoreOwnership{Previous: metadata.ArchivesOf(c.im).Ownership(), Next: held})
	c.apply(metadata.AdoptArchives{Generation: d.generation, Entries: plan.Adopt})
	r.store.SetRawObject(archive.OwnerKey, plan.Next.Encode())
	r.must(backupstore.WriteGenerationOrigin(r.t.Context(), r.store, plan.Origin))
	c.writeInterim()
}

// wantRebuilt checks the layout of a backup while some objects are lost. The layout must have each
// of the backup's data objects that exists and was written since the given generation, and report
// the rest as lost.
func (r *testCluster) wantRebuilt(s ownerState, since uint32, lost ...string) {
	for _, key := range lost {
		defer r.store.SetRawObject(key, r.store.RawObject(key))
		r.store.SetRawObject(key, nil)
	}
	src := backupReader{store: r.store}
	l, err := src.readLayout(r.t.Context(), storereader.LostCatalog{ID: s.log.id, Pointer: s.pointer(), DataObjectsOnly: true}, true)
	r.must(err)
	var got, want []metadata.ObjectName
	var named, gone []archive.OffsetRange
	for _, p := range s.log.uploaded {
		if p.Name.Generation < since || slices.Contains(lost, archive.DataObjectKey(l.id, p.Name)) {
			gone = archive.AppendOffsetRange(gone, archive.OffsetRange{Start: p.Start, End: p.End})
		} else {
			want = append(want, p.Name)
		}
	}
	for _, p := range l.DataObjects {
		got = append(got, p.Name)
	}
	for _, g := range l.gaps {
		named = append(named, g.OffsetRange)
	}
	if !slices.Equal(got, want) || !slices.Equal(named, gone) {
		r.t.Fatalf("without %q, %v has %v and lacks %v, want %v and %v", lost, s.backup, got, named, want, gone)
	}
}

func (r *testCluster) keysWith(part string) []string {
	return slices.DeleteFunc(r.store.ObjectNames(), func(key string) bool { return !strings.Contains(key, part) })
}

func TestRebuiltCatalogHasExactlyTheDataObjectsOfItsLineage(t *testing.T) {
	for seed := range uint64(16) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			withTestCluster(t, func(_ *testing.T, r *testCluster) {
				d, random := r.newOwnerHistory(seed%2 == 1, backedUp), rand.New(rand.NewPCG(seed, 0))
				for range 3 {
					state := random.IntN(len(d.states))
					if d.generation > 1 && random.IntN(2) == 0 {
						d.claim(state)
					} else {
						d.rollBack(state, random.IntN(2) == 0)
					}
					for range 1 + random.IntN(2) {
						d.writeAndBackUp()
					}
				}
				catalogs, backups := r.keysWith(".catalog"), r.keysWith(".point")
				for _, s := range d.states {
					for _, key := range r.store.ObjectNames() {
						r.wantRebuilt(s, 0, s.log.catalog, key)
						r.wantRebuilt(s, 0, append(catalogs, key)...)
					}
					r.wantRebuilt(s, 0, slices.Concat(catalogs, backups)...)
					r.wantRebuilt(s, s.backup.Generation, slices.Concat(catalogs, backups, r.keysWith("origins/"))...)
				}
			})
		})
	}
}

func TestTakeoverAfterClaimRestoresClaimingClustersRecords(t *testing.T) {
	for _, setting := range []string{tiered, backedUp} {
		withTestCluster(t, func(_ *testing.T, r *testCluster) {
			d := r.newOwnerHistory(false, setting)
			d.rollBack(0, false)
			d.writeAndBackUp()
			d.claim(0)
			d.writeAndBackUp()
			for _, key := range r.keysWith(".catalog") {
				r.store.SetRawObject(key, nil)
			}
			r.start(takeAll)
			r.settle(kctlmsg.RestoreDone)
			r.wantRecords("t", d.oldPartition)
		})
	}
}

func TestLaterDataObjectsWithoutCatalogAreAdoptedIntoLineage(t *testing.T) {
	for _, setting := range []string{tiered, backedUp} {
		withTestCluster(t, func(_ *testing.T, r *testCluster) {
			d := r.newOwnerHistory(false, setting)
			d.write(2)
			d.upload()
			r.store.SetRawObject(d.catalog, nil)
			r.start(takeAll)
			r.settle(kctlmsg.RestoreDone)
			r.wantRecords("t", d.oldPartition)
			r.wantRebuilt(ownerState{log: *d.oldPartition, im: r.image()}, 0, r.keysWith(".catalog")...)
		})
	}
}

func TestDecreasingLeaderEpochsFailTheRestore(t *testing.T) {
	for _, q := range []kctlmsg.RestoreRequest{topicT, takeAll} {
		withTestCluster(t, func(t *testing.T, r *testCluster) {
			d := r.newOwnerHistory(false, backedUp)
			d.batches[2].SetLeaderEpoch(oldEpoch - 1)
			var builder archive.DataObjectBuilder
			for _, b := range d.batches[2:] {
				r.must(builder.Add(b))
			}
			_, index := builder.Finish(d.id, d.uploaded[1].Name, nil)
			r.store.SetRawObject(d.dataObjects[1], append(slices.Concat(d.batches[2:]...), index...))
			r.start(q)
			wantNote(t, r.settle(kctlmsg.RestoreFailed).Errors, "do not belong to the same log")
		})
	}
}
