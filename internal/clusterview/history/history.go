// Package history stores a day of time series, with one data point per minute, in bounded memory.
// It stores only changes, so an idle series costs almost nothing. Values have seven significant
// digits. The package is pure: it does no I/O and reads no clock.
package history

import (
	"cmp"
	"maps"
	"slices"
)

const (
	// RetentionMinutes is the number of data points that a series keeps.
	RetentionMinutes = 24 * 60
	// NotRecorded is the value of a minute that was not recorded.
	NotRecorded = -1

	seriesBytes = 160 // a series and its map entry, without its name and changes
	changeBytes = 8
)

// SeriesKey identifies a series.
type SeriesKey struct {
	Kind int8
	Name string
}

type change struct {
	minute int32
	value  float32
}

type series struct {
	changes []change // never empty
	last    int32    // the newest minute recorded
	active  int32    // the last minute in which the value changed; 0: never
}

// Store is a set of series. It is not safe for concurrent use.
type Store struct {
	limit, bytes int64
	series       map[SeriesKey]*series
}

// New returns a store that holds at most limit bytes.
func New(limit int64) *Store { return &Store{limit: limit, series: map[SeriesKey]*series{}} }

// MemoryBytes is the memory in use.
func (s *Store) MemoryBytes() int64 { return s.bytes }

// Record stores the values of a minute. Above the limit, it drops the series that have been constant for longest.
func (s *Store) Record(minute int32, values map[SeriesKey]int64) {
	for k, v := range values {
		if s.series[k] == nil {
			s.series[k] = &series{}
		}
		s.series[k].add(minute, float32(v))
	}
	s.bytes = 0
	for k, one := range s.series {
		if one.last <= minute-RetentionMinutes {
			delete(s.series, k)
		} else {
			s.bytes += s.size(k)
		}
	}
	if s.bytes > s.limit {
		s.evict()
	}
}

func (s *Store) size(k SeriesKey) int64 {
	return int64(seriesBytes + len(k.Name) + changeBytes*cap(s.series[k].changes))
}

// evict drops series until the store is within its memory limit. Of two equally active series it
// drops the newer one, so that the older one stays complete.
func (s *Store) evict() {
	for _, k := range slices.SortedFunc(maps.Keys(s.series), func(a, b SeriesKey) int {
		x, y := s.series[a], s.series[b]
		return cmp.Or(cmp.Compare(x.active, y.active), cmp.Compare(y.changes[0].minute, x.changes[0].minute))
	}) {
		if s.bytes <= s.limit {
			return
		}
		s.bytes -= s.size(k)
		delete(s.series, k)
	}
}

// changesUpTo counts the changes at or before a minute.
func (s *series) changesUpTo(minute int32) int {
	n, _ := slices.BinarySearchFunc(s.changes, minute+1, func(c change, m int32) int { return cmp.Compare(c.minute, m) })
	return n
}

func (s *series) add(minute int32, value float32) {
	s.changes = s.changes[:s.changesUpTo(minute-1)] // the clock may have been set back
	s.changes = slices.Delete(s.changes, 0, max(0, s.changesUpTo(minute-RetentionMinutes+1)-1))
	if len(s.changes) > 0 && s.last < minute-1 {
		s.changes = append(s.changes, change{s.last + 1, NotRecorded})
	}
	s.last = minute
	if n := len(s.changes); n > 0 {
		before := s.changes[n-1].value
		if before == value {
			return
		}
		if before != NotRecorded && value != NotRecorded {
			s.active = minute
		}
	}
	s.changes = append(s.changes, change{minute, value})
}

// ValueAt returns the value of a series in a minute.
func (s *Store) ValueAt(k SeriesKey, minute int32) int64 {
	if one := s.series[k]; one != nil && minute <= one.last {
		if n := one.changesUpTo(minute); n > 0 {
			return int64(one.changes[n-1].value)
		}
	}
	return NotRecorded
}
