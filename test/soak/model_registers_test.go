package soak

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
)

// register is an item that has one value at a time: a group's offset, a permission, or the id of a
// schema. Its name begins with its kind. The empty value means that the item does not exist.
type register struct {
	changes []*change
	// divergent has values that only a failed site has. The manual lets that site keep them when it
	// returns, so they are allowed there until clients use that site again.
	divergent *divergence
}

type divergence struct {
	site   string
	values []string
}

// change is a request to set a register. Without a response, known stays zero.
type change struct {
	value       string
	sent, known time.Time
}

const (
	offsetKind     = "offset "
	permissionKind = "permission "
	schemaKind     = "schema "

	// maxRequestDelay is how long a request without a response can still be in flight.
	maxRequestDelay = 30 * time.Second
)

func offsetName(group, topic string, partition int32) string {
	return fmt.Sprintf("%sof %s in %s-%d", offsetKind, group, topic, partition)
}

// beginChange records that a register is about to be set. Call the returned function when the
// change is acknowledged.
func (l *model) beginChange(name, value string) (confirm func()) {
	l.Lock()
	defer l.Unlock()
	if l.registers[name] == nil {
		l.registers[name] = &register{}
	}
	f, c := l.registers[name], &change{value: value, sent: time.Now()}
	f.changes = append(f.changes, c)
	return func() {
		l.Lock()
		defer l.Unlock()
		c.known = time.Now()
	}
}

// deleteOffsets records the deletion of the offsets whose names contain a text.
func (l *model) deleteOffsets(text string) {
	l.Lock()
	names := slices.Collect(maps.Keys(l.registers))
	l.Unlock()
	for _, name := range names {
		if strings.HasPrefix(name, offsetKind) && strings.Contains(name, text) {
			l.beginChange(name, "")()
		}
	}
}

// hasCommitted reports whether a group has an acknowledged offset that has not been deleted since.
func (l *model) hasCommitted(group string) bool {
	l.Lock()
	defer l.Unlock()
	for name, f := range l.registers {
		if strings.HasPrefix(name, offsetKind+"of "+group+" ") && !slices.Contains(f.values(time.Now()), "") {
			return true
		}
	}
	return false
}

// possible returns the changes that a site may show if it has everything that was acknowledged at
// since. The first result is the last change that was acknowledged by then.
func (f *register) possible(since time.Time) []*change {
	for i, c := range slices.Backward(f.changes) {
		if c.known.IsZero() || c.known.After(since) {
			continue
		}
		found := slices.Clone(f.changes[i:])
		for _, before := range f.changes[:i] {
			if before.known.IsZero() && c.sent.Sub(before.sent) < maxRequestDelay {
				found = append(found, before)
			}
		}
		return found
	}
	return append([]*change{{}}, f.changes...)
}

// checkRegisters lists the problems in the registers of a site that must have everything that was
// acknowledged at since. A mirror may clamp an offset to the records that it has. expired lists the
// offsets that are missing because they have expired.
func (l *model) checkRegisters(site string, seen map[string]string, since, now time.Time, isMirror bool) (
	problems, expired []string,
) {
	for _, name := range slices.Sorted(maps.Keys(l.registers)) {
		f, value := l.registers[name], seen[name]
		values, isOffset := f.values(since), strings.HasPrefix(name, offsetKind)
		switch {
		case slices.Contains(values, value) || isOffset && isMirror && between(value, values):
		// A failback may clamp a site's own offset to the records that the site keeps.
		case f.divergent != nil && f.divergent.site == site && (slices.Contains(f.divergent.values, value) ||
			isOffset && slices.Contains(values, "")):
		case isOffset && value == "" && now.Sub(f.possible(since)[0].sent) > offsetRetention:
			expired = append(expired, name)
		default:
			problems = append(problems, fmt.Sprintf("%s: it is %q, not one of %q", name, value, slices.Compact(values)))
		}
	}
	return problems, expired
}

// checkUngrantedPermissions lists the permissions at a site that were never requested.
func (l *model) checkUngrantedPermissions(seen map[string]string) (problems []string) {
	for _, name := range slices.Sorted(maps.Keys(seen)) {
		if strings.HasPrefix(name, permissionKind) && l.registers[name] == nil {
			problems = append(problems, "nobody has granted the "+name)
		}
	}
	return problems
}

func (f *register) values(since time.Time) (values []string) {
	for _, c := range f.possible(since) {
		values = append(values, c.value)
	}
	return values
}

// between reports whether an offset lies between two of the others. A missing offset counts as 0.
func between(offset string, others []string) bool {
	var numbers []int
	for _, text := range others {
		n, _ := strconv.Atoi(text)
		numbers = append(numbers, n)
	}
	n, err := strconv.Atoi(offset)
	return err == nil && slices.Min(numbers) < n && n < slices.Max(numbers)
}

// failOverRegisters adopts the standby's value for each register that the failed site has changed
// since the mirror last caught up. If the two values differ, the failed site's value is kept as a
// divergence.
func (l *model) failOverRegisters(lost string, seen map[string]string, caughtUp, now time.Time) {
	for name, f := range l.registers {
		possible := f.possible(caughtUp)
		if len(possible) == 1 {
			continue
		}
		there := slices.DeleteFunc(f.values(now), func(value string) bool { return value == seen[name] })
		f.changes = []*change{{value: seen[name], sent: possible[0].sent, known: now}}
		if len(there) > 0 && (strings.HasPrefix(name, permissionKind) || seen[name] == "") {
			f.divergent = &divergence{lost, there}
		}
	}
}

// resolveDivergences is called when the clients have switched to a site. The values at that site,
// which have been checked, become the model's.
func (l *model) resolveDivergences(site string, seen map[string]string, now time.Time) {
	for name, f := range l.registers {
		if f.divergent == nil || f.divergent.site != site {
			continue
		}
		f.divergent = nil
		if !slices.Contains(f.values(now), seen[name]) {
			f.changes = append(f.changes, &change{value: seen[name], sent: f.changes[0].sent, known: now})
		}
	}
}
