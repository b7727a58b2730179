package repair

import (
	"context"
	"math/rand/v2"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/backup/backupstore"
	"github.com/karstlog/karst/internal/archive/storereader"
)

// These constants limit the partitions, data objects and bytes of a sample, however large the store
// is. Sampling detects within hours that a store returns wrong bytes or that an encryption key is
// missing. It does not replace `kctl backup verify --deep`, which finds a single corrupt data
// object.
const samplePartitions, sampleObjects, sampleBytes = 32, 64, 8 << 20

type sampled struct {
	part *partitionCheck
	obj  archive.DataObject
	lost bool
}

// sample reads random data objects of the newest backup and of the cluster's archive: small ones
// completely, and one block of the others. Corrupt objects become suspects.
func (p *pass) sample(ctx context.Context) error {
	var newest metadata.ObjectName
	for _, h := range p.backups {
		if p.mayBeGood(h) {
			newest = h.Name
		}
	}
	parts := pickRandom(p.all(), samplePartitions)
	offers := make([][]sampled, len(parts))
	if err := backupstore.ForEachParallel(len(parts), func(i int) (err error) {
		offers[i], err = parts[i].sampleCandidates(ctx, newest)
		return err
	}); err != nil {
		return err
	}
	var bytes int64
	chosen := slices.DeleteFunc(pickRandom(slices.Concat(offers...), sampleObjects), func(s sampled) bool {
		bytes += min(s.obj.Bytes, archive.MaxBlockBytes)
		return bytes > sampleBytes
	})
	if err := backupstore.ForEachParallel(len(chosen), func(i int) (err error) {
		chosen[i].lost, err = classifyReadError(chosen[i].read(ctx))
		return err
	}); err != nil {
		return err
	}
	for _, s := range chosen {
		if s.lost {
			s.part.suspect(s.part.key(s.obj.Name))
		}
	}
	if newest != (metadata.ObjectName{}) {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.mu.sampled = p.o.Now()
	}
	return nil
}

// sampleCandidates returns random data objects that the partition has in the cluster's archive or
// in the given backup.
func (p *partitionCheck) sampleCandidates(ctx context.Context, backup metadata.ObjectName) (all []sampled, _ error) {
	seen := map[metadata.ObjectName]bool{}
	for _, u := range p.refs {
		if !u.live() && u.backup != backup || seen[u.Catalog] {
			continue
		}
		seen[u.Catalog] = true
		c, err := p.ReadCatalog(ctx, u.Catalog)
		if storereader.IsMissingOrCorrupt(err) {
			p.suspect(p.catalogKey(u))
			continue
		} else if err != nil {
			return nil, err
		}
		for _, obj := range pickRandom(c.DataObjects, sampleObjects) {
			if !seen[obj.Name] && !obj.IsPlaceholder() {
				seen[obj.Name], all = true, append(all, sampled{part: p, obj: obj})
			}
		}
	}
	return all, nil
}

func (s sampled) read(ctx context.Context) error {
	if s.obj.Bytes > archive.MaxBlockBytes {
		return s.part.readBlock(ctx, s.obj, s.obj.Start+rand.Int64N(s.obj.End-s.obj.Start))
	}
	_, err := s.part.ReadDataObject(ctx, s.obj)
	return err
}

// pickRandom shuffles all, and returns at most n of them.
func pickRandom[T any](all []T, n int) []T {
	rand.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	return all[:min(n, len(all))]
}
