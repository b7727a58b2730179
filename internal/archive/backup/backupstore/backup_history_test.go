package backupstore

import (
	"context"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// manyBackups is a store with many backups, which it encodes only when they are read. It lists them
// in pages of 1,000, as S3 does.
type manyBackups struct {
	objstore.Store
	heads  []archive.BackupHeader // sorted by name
	others map[string][]byte      // objects that are no backups
	lists  int
	gets   chan struct{} // has an entry for each request
}

// newManyBackups returns n backups, one each second from the second 1 on.
func newManyBackups(n int, nameOf func(i int, timeMillis int64) metadata.ObjectName) *manyBackups {
	s := &manyBackups{gets: make(chan struct{}, 10*n)}
	for i := range n {
		millis := int64(i+1) * 1000
		s.heads = append(s.heads, archive.BackupHeader{Name: nameOf(i, millis), TimeMillis: millis})
	}
	slices.SortFunc(s.heads, func(a, b archive.BackupHeader) int { return compareNames(a.Name, b.Name) })
	return s
}

func (s *manyBackups) ListAfter(_ context.Context, _, after string) (page []objstore.Object, more bool, _ error) {
	s.lists++
	i, _ := slices.BinarySearchFunc(s.heads, after, func(h archive.BackupHeader, after string) int {
		if archive.BackupKey(h.Name) <= after {
			return -1
		}
		return 1
	})
	for _, h := range s.heads[i:min(len(s.heads), i+1000)] {
		page = append(page, objstore.Object{Name: archive.BackupKey(h.Name)})
	}
	return page, i+1000 < len(s.heads), nil
}

func (s *manyBackups) GetRange(_ context.Context, key string, _ int64, p []byte) error {
	s.gets <- struct{}{}
	k, _ := archive.ParseObjectKey(key)
	i, _ := slices.BinarySearchFunc(s.heads, k.Name, func(h archive.BackupHeader, name metadata.ObjectName) int {
		return compareNames(h.Name, name)
	})
	object, err := (&archive.Backup{BackupHeader: s.heads[i], Image: metadata.EmptyImage()}).Encode()
	copy(p, object)
	return err
}

func (s *manyBackups) Get(_ context.Context, key string) ([]byte, error) {
	if s.others[key] == nil {
		return nil, objstore.ErrNotFound
	}
	return s.others[key], nil
}

func stamped(generation, index int, random uint64) metadata.ObjectName {
	return metadata.ObjectName{Generation: uint32(generation), Index: uint64(index), Random: random}
}

// The number of requests needed to start a restore does not grow with the number of backups.
func TestHistoryFindsABackupAmongAHundredThousandWithFewRequests(t *testing.T) {
	const n = 100_000
	random := rand.New(rand.NewPCG(1, 2))
	idle := func(millis int64) uint64 {
		return archive.NewBackupName(metadata.EmptyImage(), millis, random.Uint64()).Random
	}
	for name, nameOf := range map[string]func(int, int64) metadata.ObjectName{
		"busy":             func(i int, _ int64) metadata.ObjectName { return stamped(1, 7*i, random.Uint64()) },
		"ever busier":      func(i int, _ int64) metadata.ObjectName { return stamped(1, i*i, random.Uint64()) },
		"many generations": func(i int, _ int64) metadata.ObjectName { return stamped(1+i/30_500, i%30_500, 0) },
		"idle":             func(i int, ms int64) metadata.ObjectName { return stamped(1, min(i, 20), idle(ms)) },
		"idle at times, in an earlier release": func(i int, _ int64) metadata.ObjectName {
			return stamped(1, i/10, random.Uint64())
		},
	} {
		s := newManyBackups(n, nameOf)
		for _, second := range []int64{0, 1, 999, 1001, 54_321, n - 1} {
			s.lists, s.gets = 0, make(chan struct{}, n)
			w, err := NewHistory(s).Search(t.Context(), second*1000, func(w HeaderWindow) (bool, error) {
				_, ok := archive.ChooseBackup(w.Headers, second*1000, false)
				return ok && (w.HasNewest || w.Headers[len(w.Headers)-1].TimeMillis > second*1000), nil
			})
			want := second * 1000
			if second == 0 {
				want = n * 1000
			}
			if got, _ := archive.ChooseBackup(w.Headers, want, false); err != nil || got.TimeMillis != want {
				t.Errorf("%s, second %d: found the backup of %d ms, %v", name, second, got.TimeMillis, err)
			}
			if s.lists > 20 || len(s.gets) > 64 {
				t.Errorf("%s, second %d: %d listings and %d headers", name, second, s.lists, len(s.gets))
			}
		}
	}
}

// Generation 2 rolls back to second 1,500, and generation 4 reclaims the store from generation 3.
func TestHistorySkipsAbandonedBackups(t *testing.T) {
	for _, busy := range []int{0, 7} {
		s := newManyBackups(100_000, func(i int, ms int64) metadata.ObjectName {
			return stamped(1+i/40_000, busy*(i%40_000), archive.NewBackupName(metadata.EmptyImage(), ms, 0).Random)
		})
		s.others = map[string][]byte{
			archive.OwnerKey:     archive.StoreOwner{Generation: 4}.Encode(),
			archive.OriginKey(4): archive.OriginFromParentGeneration(4, 2).Encode(),
			archive.OriginKey(2): archive.GenerationOrigin{Generation: 2, Last: s.heads[1499].Name, LastMillis: 1500_000}.Encode(),
		}
		for second, want := range map[int64]int64{0: 80_000, 700: 700, 39_000: 1500, 40_001: 40_001, 90_000: 80_000} {
			s.lists, s.gets = 0, make(chan struct{}, len(s.heads))
			h := NewHistory(s)
			lineage, err := h.OwnerLineage(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			w, err := h.WithinLineage(lineage).Search(t.Context(), second*1000, func(HeaderWindow) (bool, error) { return true, nil })
			got, _ := archive.ChooseBackup(w.Headers, second*1000, false)
			if err != nil || got.TimeMillis != want*1000 || s.lists > 30 || len(s.gets) > 64 {
				t.Errorf("second %d: found %d ms by %d listings and %d headers, %v",
					second, got.TimeMillis, s.lists, len(s.gets), err)
			}
		}
	}
}

func TestNewestLegacyBackupOfIdleClusterIsFoundByTime(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	s := newManyBackups(300, func(i int, _ int64) metadata.ObjectName { return stamped(1, min(i, 100), random.Uint64()) })
	l, err := ListFromNewestComplete(t.Context(), s)
	if got, _ := archive.ChooseBackup(l.Headers, 0, false); err != nil || got.TimeMillis != 300_000 {
		t.Errorf("found the backup of %d ms, %v", got.TimeMillis, err)
	}
}

func TestPagedListReturnsEachBackupOnce(t *testing.T) {
	s := newManyBackups(1100, func(i int, _ int64) metadata.ObjectName { return stamped(1, i, 0) })
	listed := int64(0)
	for q := (kctlmsg.ListBackupsRequest{Paged: true}); listed == 0 || q.Next != ""; {
		a, err := ListPage(t.Context(), s, q)
		if err != nil || len(a.Backups) > listPage {
			t.Fatalf("a page has %d backups, %v", len(a.Backups), err)
		}
		for _, p := range a.Backups {
			if listed++; p.TimeMs != listed*1000 {
				t.Fatalf("entry %d is %+v", listed, p)
			}
		}
		q.Next = a.Next
	}
	a, err := ListPage(t.Context(), s, kctlmsg.ListBackupsRequest{Newest: true})
	n := len(a.Backups)
	if err != nil || listed != 1100 || n > listPage || a.Backups[n-1].TimeMs != 1100_000 || a.Next == "" {
		t.Errorf("the pages have %d backups, and the newest page has %d, %v", listed, n, err)
	}
}
