package audit

import (
	"context"
	"math/rand/v2"
	"slices"

	"github.com/karstlog/karst/archive"
	"github.com/karstlog/karst/archive/backup/points"
	"github.com/karstlog/karst/archive/stored"
	"github.com/karstlog/karst/cluster/metadata"
)

// A sample has at most so many partitions, pieces and bytes, however large the store is. It shows
// within hours that a store gives wrong bytes or that a key is gone. It does not replace
// `kctl backup verify --deep`, which finds a single damaged piece.
const samplePartitions, samplePieces, sampleBytes = 32, 64, 8 << 20

type sampled struct {
	part  *part
	piece archive.Piece
	lost  bool
}

// sample reads random pieces of the newest backup and of the cluster's archive: small ones whole,
// and one block of the others. Those that are damaged become suspects.
func (p *pass) sample(ctx context.Context) error {
	var newest metadata.ObjectName
	for _, h := range p.backups {
		if p.mayBeGood(h) {
			newest = h.Name
		}
	}
	parts := some(p.all(), samplePartitions)
	offers := make([][]sampled, len(parts))
	if err := points.Each(len(parts), func(i int) (err error) {
		offers[i], err = parts[i].offer(ctx, newest)
		return err
	}); err != nil {
		return err
	}
	var bytes int64
	chosen := slices.DeleteFunc(some(slices.Concat(offers...), samplePieces), func(s sampled) bool {
		bytes += min(s.piece.Bytes, archive.BlockBytes)
		return bytes > sampleBytes
	})
	if err := points.Each(len(chosen), func(i int) (err error) {
		chosen[i].lost, err = verdict(chosen[i].read(ctx))
		return err
	}); err != nil {
		return err
	}
	for _, s := range chosen {
		if s.lost {
			s.part.suspect(s.part.key(s.piece.Name))
		}
	}
	if newest != (metadata.ObjectName{}) {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.mu.sampled = p.o.Now()
	}
	return nil
}

// offer returns random pieces that the partition has in the cluster's archive or in a backup.
func (p *part) offer(ctx context.Context, backup metadata.ObjectName) (all []sampled, _ error) {
	seen := map[metadata.ObjectName]bool{}
	for _, u := range p.uses {
		if !u.live() && u.backup != backup || seen[u.Catalog] {
			continue
		}
		seen[u.Catalog] = true
		c, err := p.Catalog(ctx, u.Catalog)
		if stored.Gone(err) {
			p.suspect(p.catalogKey(u))
			continue
		} else if err != nil {
			return nil, err
		}
		for _, piece := range some(c.Pieces, samplePieces) {
			if !seen[piece.Name] && !piece.StandsIn() {
				seen[piece.Name], all = true, append(all, sampled{part: p, piece: piece})
			}
		}
	}
	return all, nil
}

func (s sampled) read(ctx context.Context) error {
	if s.piece.Bytes > archive.BlockBytes {
		return s.part.readBlock(ctx, s.piece, s.piece.Start+rand.Int64N(s.piece.End-s.piece.Start))
	}
	_, err := s.part.Whole(ctx, s.piece)
	return err
}

// some shuffles all, and returns at most n of them.
func some[T any](all []T, n int) []T {
	rand.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	return all[:min(n, len(all))]
}
