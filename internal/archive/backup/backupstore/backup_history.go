package backupstore

import (
	"context"
	"fmt"
	"math/big"
	"slices"
	"strings"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/objstore"
)

// History reads the headers of the backups near a given time, without reading all the others.
//
// ScanHeaders takes a request for each backup, and even a bare listing takes one per thousand
// backups. But names sort by age, and a listing can begin at any name. So History finds its
// position by a binary search over the names, and reads a window of headers around it, which grows
// until the caller has seen enough. A window never omits a backup between two that it contains.
//
// Backups of an idle cluster have the same stamp. Their names sort by time only if they come from
// archive.NewBackupName. Of the backups with one stamp that an earlier release has named, a window
// contains all or none.
//
// A History is meant for one operation, because it caches what it has read. It is not safe for
// concurrent use.
type History struct {
	store objstore.Store
	pages map[string]namePage // keyed by the object key after which each page begins
	heads map[metadata.ObjectName]headerResult

	// A History from WithinLineage lists backups through all, and omits those that are abandoned
	// according to lineage.
	all              *History
	lineage          archive.GenerationLineage
	skippedAbandoned bool
}

// namePage has consecutive names of backups. first and last indicate that no backup precedes or
// follows them.
type namePage struct {
	names       []metadata.ObjectName
	first, last bool
}

// HeaderWindow has the headers of consecutive backups.
type HeaderWindow struct {
	Listing
	// HasOldest and HasNewest indicate that the store has no earlier and no later backup,
	// respectively.
	HasOldest, HasNewest bool
}

// firstWindow is how many backups a window initially has on each side of its position.
const firstWindow = 16

// NewHistory returns the History of a store. It makes no request.
func NewHistory(store objstore.Store) *History {
	return &History{store: store, pages: map[string]namePage{}, heads: map[metadata.ObjectName]headerResult{}}
}

// WithinLineage returns a History that omits the backups that are not part of a lineage. It skips
// them efficiently, however many there are.
func (h *History) WithinLineage(lineage archive.GenerationLineage) *History {
	return &History{store: h.store, heads: h.heads, all: h, lineage: lineage}
}

// HasSkippedAbandonedBackup reports whether the History has skipped an abandoned backup.
func (h *History) HasSkippedAbandonedBackup() bool { return h.skippedAbandoned }

// Search returns the first window for which enough is true, or one with all backups. The windows
// lie around the time atMillis, or end at the newest backup if that is 0.
func (h *History) Search(ctx context.Context, atMillis int64, enough func(HeaderWindow) (bool, error)) (HeaderWindow, error) {
	fits := func(name metadata.ObjectName) (bool, error) {
		if atMillis == 0 {
			return true, nil
		}
		err := h.readHeaders(ctx, name)
		return h.heads[name].head.TimeMillis <= atMillis, err // a wrong guess only widens the window
	}
	run, at, err := h.find(ctx, fits)
	for n := firstWindow; err == nil; n *= 4 {
		if run, at, err = h.extend(ctx, run, at, n+1, n+1); err != nil {
			break
		}
		w, err := h.window(ctx, run, max(0, at-n), min(len(run.names), at+n))
		if err != nil {
			return w, err
		}
		if ok, err := enough(w); ok || err != nil || w.HasOldest && w.HasNewest {
			return w, err
		}
	}
	return HeaderWindow{}, err
}

// BackupNamesBefore returns the names of at most n backups before the given one, oldest first.
func (h *History) BackupNamesBefore(ctx context.Context, name metadata.ObjectName, n int) ([]metadata.ObjectName, error) {
	run, at, err := h.find(ctx, below(name))
	if err == nil {
		run, at, err = h.extend(ctx, run, at, n, 0)
	}
	if err != nil {
		return nil, err
	}
	return run.names[max(0, at-n):at], nil
}

// ListFromNewestComplete returns a listing that has the newest complete backup in the owner's
// lineage, and all later backups in that lineage.
func ListFromNewestComplete(ctx context.Context, store objstore.Store) (Listing, error) {
	h := NewHistory(store)
	lineage, err := h.OwnerLineage(ctx)
	if err != nil {
		return Listing{}, err
	}
	w, err := h.WithinLineage(lineage).Search(ctx, 0, func(w HeaderWindow) (bool, error) {
		_, ok := archive.ChooseBackup(w.Headers, 0, false)
		return ok, nil
	})
	return w.Listing, err
}

// predicate is true for all names up to some position, and false for all names after it.
type predicate func(metadata.ObjectName) (bool, error)

func below(bound metadata.ObjectName) predicate {
	return func(name metadata.ObjectName) (bool, error) { return compareNames(name, bound) < 0, nil }
}

// find returns the page with the last name for which fits is true, and the number of such names on
// that page. It treats the names as numbers, and jumps ahead in exponentially growing steps until
// it overshoots.
func (h *History) find(ctx context.Context, fits predicate) (namePage, int, error) {
	best, err := h.pageAfter(ctx, "")
	if err != nil {
		return best, 0, err
	}
	tooFar := new(big.Int).SetBytes(slices.Repeat([]byte{0xff}, nameBytes))
	for doublings := uint(2); len(best.names) > 0 && !best.last; {
		end := best.names[len(best.names)-1]
		if ok, err := fits(end); err != nil {
			return best, 0, err
		} else if !ok {
			break
		}
		probe, width := numberOf(end), best.width()
		step := new(big.Int).Sub(tooFar, probe)
		adjacent := step.Cmp(width) <= 0
		if !adjacent {
			probe.Add(probe, slices.MinFunc([]*big.Int{step.Rsh(step, 1), width.Lsh(width, doublings)}, (*big.Int).Cmp))
		}
		next, err := h.pageAfter(ctx, keyAfter(probe))
		ok := len(next.names) > 0
		if ok && err == nil {
			ok, err = fits(next.names[0])
		}
		if err != nil {
			return best, 0, err
		} else if ok {
			best, doublings = next, doublings+2
		} else if adjacent {
			break
		} else {
			tooFar = probe
		}
	}
	n, err := countFitting(best.names, fits)
	return best, n, err
}

func countFitting(names []metadata.ObjectName, fits predicate) (n int, err error) {
	n, _ = slices.BinarySearchFunc(names, struct{}{}, func(name metadata.ObjectName, _ struct{}) int {
		ok := false
		if err == nil {
			ok, err = fits(name)
		}
		if ok {
			return -1
		}
		return 1
	})
	return n, err
}

// extend lists until run has the given numbers of names before and after the position at, or
// reaches the ends of the store. It returns the new run, and the same position in it.
func (h *History) extend(ctx context.Context, run namePage, at, before, after int) (namePage, int, error) {
	for at < before && !run.first {
		p, n, err := h.find(ctx, below(run.names[0]))
		if err != nil {
			return run, at, err
		}
		run.names, run.first, at = slices.Concat(p.names[:n], run.names), p.first || n == 0, at+n
	}
	for len(run.names)-at < after && !run.last {
		p, err := h.pageAfter(ctx, keyAfter(numberOf(run.names[len(run.names)-1])))
		if err != nil {
			return run, at, err
		}
		run.names, run.last = slices.Concat(run.names, p.names), p.last
	}
	return run, at, nil
}

// window reads the headers of run.names[from:end].
func (h *History) window(ctx context.Context, run namePage, from, end int) (HeaderWindow, error) {
	names := run.names
	if err := h.readHeaders(ctx, names[from:end]...); err != nil {
		return HeaderWindow{}, err
	}
	unordered := func(inside, outside int) bool {
		return outside >= 0 && outside < len(names) && names[inside].ArchiveVersion == names[outside].ArchiveVersion &&
			!h.heads[names[inside]].head.HasTimeBasedName()
	}
	for from < end && unordered(from, from-1) {
		from++
	}
	for from < end && unordered(end-1, end) {
		end--
	}
	l := listingOf(names[from:end], func(i int) headerResult { return h.heads[names[from+i]] })
	if slices.ContainsFunc(l.Headers, h.lineage.ExcludesBackup) {
		l.Headers, h.skippedAbandoned = slices.DeleteFunc(l.Headers, h.lineage.ExcludesBackup), true
	}
	return HeaderWindow{Listing: l, HasOldest: run.first && from == 0, HasNewest: run.last && end == len(names)}, nil
}

func (h *History) readHeaders(ctx context.Context, names ...metadata.ObjectName) error {
	names = slices.DeleteFunc(slices.Clone(names), func(name metadata.ObjectName) bool {
		_, known := h.heads[name]
		return known
	})
	results, err := readHeaders(ctx, h.store, names)
	for i, r := range results {
		h.heads[names[i]] = r
	}
	return err
}

// pageAfter lists the next backups whose keys follow the text after. The page is empty only if
// there are none.
func (h *History) pageAfter(ctx context.Context, after string) (namePage, error) {
	if h.all != nil {
		return h.pageWithinLineage(ctx, after)
	}
	p, known := h.pages[after]
	for from := after; !known && len(p.names) == 0 && !p.last; {
		listed, more, err := h.store.ListAfter(ctx, archive.BackupsPrefix, from)
		if err != nil {
			return p, err
		}
		for _, o := range listed {
			if k, ok := archive.ParseObjectKey(o.Name); ok {
				p.names = append(p.names, k.Name)
			}
			from = o.Name + pastExtensions
		}
		p.first, p.last = after == "", !more
	}
	h.pages[after] = p
	return p, nil
}

func (h *History) pageWithinLineage(ctx context.Context, after string) (namePage, error) {
	for p := (namePage{first: after == ""}); ; {
		listed, err := h.all.pageAfter(ctx, after)
		p.names, p.last = slices.DeleteFunc(slices.Clone(listed.names), h.lineage.ExcludesBackupName), listed.last
		h.skippedAbandoned = h.skippedAbandoned || len(p.names) < len(listed.names)
		if err != nil || len(p.names) > 0 || p.last {
			return p, err
		}
		after = keyAfter(numberOf(archive.LastNameInGeneration(listed.names[len(listed.names)-1].Generation)))
	}
}

// width returns the numeric distance between the page's first and last name. It ignores the large
// jump to a new generation.
func (p namePage) width() *big.Int {
	last := p.names[len(p.names)-1]
	i := slices.IndexFunc(p.names, func(n metadata.ObjectName) bool { return n.Generation == last.Generation })
	if p.names[i] == last {
		return new(big.Int).Lsh(big.NewInt(1), 64) // one Raft index
	}
	return new(big.Int).Sub(numberOf(last), numberOf(p.names[i]))
}

const (
	nameBytes = 4 + 8 + 8
	// pastExtensions sorts after every extension of a key, whether its object is encrypted or not.
	pastExtensions = "~"
)

func numberOf(name metadata.ObjectName) *big.Int {
	n, _ := new(big.Int).SetString(strings.ReplaceAll(archive.FormatObjectName(name), "-", ""), 16)
	return n
}

// keyAfter returns a text that sorts between the backup with this number and the next.
func keyAfter(number *big.Int) string {
	digits := fmt.Sprintf("%040x", number)
	return archive.BackupsPrefix + digits[:8] + "-" + digits[8:24] + "-" + digits[24:] + pastExtensions
}
