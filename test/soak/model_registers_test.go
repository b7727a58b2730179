package soak

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
)

// register is something that has one value at a time: a group's offset, a permission, or the schema of
// an id. Its name begins with its kind. The empty value says that it does not exist.
type register struct {
	changes []*change
	// divergent is a value that only a lost site has. The manual lets that site keep it when it returns,
	// so it is allowed there until clients use that site again.
	divergent *divergence
}

type divergence struct {
	site   string
	values []string
}

// change is a request to set a fact. Without an answer, known stays zero.
type change struct {
	value       string
	sent, known time.Time
}

const (
	offsetKind     = "offset "
	permissionKind = "permission "
	schemaKind     = "schema "

	// maxRequestDelay is how long a request without an answer can be on its way.
	maxRequestDelay = 30 * time.Second
)

func offsetName(group, topic string, partition int32) string {
	return fmt.Sprintf("%sof %s in %s-%d", offsetKind, group, topic, partition)
}

// beginChange notes that a fact is about to be set, and returns what to call once that is confirmed.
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

// deleteOffsets notes that the offsets whose names contain a text are gone.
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

// hasCommitted reports whether a group was told that it has an offset, and not that this is gone.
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

// possible returns the changes that a site can show if it has all that were known at since. The
// first is the last of those.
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

// checkRegisters lists what is wrong with the facts of a site that must have all that was known at
// since. A copy may cut an offset to the records that it has. expired names the offsets that are
// gone by their age.
func (l *model) checkRegisters(site string, seen map[string]string, since, now time.Time, isMirror bool) (
	problems, expired []string,
) {
	for _, name := range slices.Sorted(maps.Keys(l.registers)) {
		f, value := l.registers[name], seen[name]
		values, isOffset := f.values(since), strings.HasPrefix(name, offsetKind)
		switch {
		case slices.Contains(values, value) || isOffset && isMirror && between(value, values):
		// The return may cut a site's own offset to the records that it keeps.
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

// checkUngrantedPermissions lists the permissions of a site that nobody has asked for.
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

// between reports whether an offset lies between two of the others. No offset counts as 0.
func between(offset string, others []string) bool {
	var numbers []int
	for _, text := range others {
		n, _ := strconv.Atoi(text)
		numbers = append(numbers, n)
	}
	n, err := strconv.Atoi(offset)
	return err == nil && slices.Min(numbers) < n && n < slices.Max(numbers)
}

// failOverRegisters makes what a copy shows the truth, where the lost site has changed a fact since the
// copy had last caught up. If the two differ, the lost site's value becomes a rival.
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

// resolveDivergences follows the clients' move to a site. What it shows, and has been judged, is the truth.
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
