package events

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

// minShare is the smallest number of bytes that is worth allotting to one source of events.
const minShare = 8 << 10

// expire drops the events from before oldest, and reports whether there were any. An event with a
// time in the future was dated by a wrong clock, and is dropped as soon as an event that was added
// after it expires.
func (c *contents) expire(oldest, now time.Time) bool {
	gone := map[*entry]bool{}
	for _, e := range slices.Backward(c.entries) {
		if e.Event.Time.Before(oldest) || len(gone) > 0 && e.Event.Time.After(now) {
			gone[e] = true
		}
	}
	if len(gone) == 0 {
		return false
	}
	c.entries = slices.DeleteFunc(c.entries, func(e *entry) bool { return gone[e] })
	c.Begins, c.bytes = oldest, sizeOf(c.entries)
	return true
}

// evict drops events until the rest fit into room bytes. It drops the oldest events of the busiest
// sources, so that a flood evicts only events of its own source.
func (c *contents) evict(room int) {
	kept := map[*entry]bool{}
	c.bytes = shareFairly(c.entries, room, 0, kept)
	c.entries = slices.DeleteFunc(c.entries, func(e *entry) bool {
		if !kept[e] {
			c.EvictedUntil = later(c.EvictedUntil, e.Event.Time)
		}
		return !kept[e]
	})
}

// source identifies where an event comes from, from the coarsest attribute to the finest. It
// includes the name and the subject, because all clients of a cluster without authentication are
// the same user.
type source [4]string

func (e *entry) source() source {
	if e.Event.IsFinding() {
		return source{"finding", "", e.Event.Name, e.Event.Subject}
	}
	return source{string(e.Event.Kind), e.Event.User, e.Event.Name, e.Event.Subject}
}

// shareFairly divides room equally among the sources that differ at depth, and gives what one does
// not need to the others. It marks the entries that fit, and returns their size.
func shareFairly(entries []*entry, room, depth int, kept map[*entry]bool) (used int) {
	if depth == len(source{}) {
		return keepNewest(entries, room, kept)
	}
	groups, sizes := map[string][]*entry{}, map[string]int{}
	for _, e := range entries {
		key := e.source()[depth]
		groups[key], sizes[key] = append(groups[key], e), sizes[key]+e.size
	}
	if len(groups)*minShare > room { // too many sources for a share each
		return shareFairly(entries, room, depth+1, kept)
	}
	smallestFirst := slices.SortedFunc(maps.Keys(groups), func(a, b string) int {
		return cmp.Or(cmp.Compare(sizes[a], sizes[b]), cmp.Compare(a, b))
	})
	for i, key := range smallestFirst {
		used += shareFairly(groups[key], (room-used)/(len(groups)-i), depth+1, kept)
	}
	return used
}

func keepNewest(entries []*entry, room int, kept map[*entry]bool) (used int) {
	for _, e := range slices.Backward(entries) {
		if used+e.size > room {
			break
		}
		kept[e], used = true, used+e.size
	}
	return used
}

func sizeOf(entries []*entry) (n int) {
	for _, e := range entries {
		n += e.size
	}
	return n
}
