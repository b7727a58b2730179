package state

import (
	"cmp"
	"maps"
	"slices"

	"github.com/karstlog/karst/internal/util/fairshare"
	"github.com/karstlog/karst/internal/util/humanize"
)

// Every broker holds the state in memory, so its size is limited, and a fairshare.Usage reserves a
// share of it for each principal. A version or a setting is charged to the principal that wrote it,
// until it is permanently deleted. The principal is stored in the record, so the charges survive
// compaction, a restore and a leader change. Charging the subject's topic would need no header, but
// a user with a prefixed ACL or with contexts can use any number of topics. Records without a
// principal are all charged to "".

const (
	// The overheads estimate the memory that an entry uses in addition to its strings.
	versionOverhead, settingOverhead, contextOverhead = 1 << 10, 256, 64
	// maxContextBytes is a separate limit, because a context is never deleted, and each permanent
	// deletion writes the names of all contexts into one record.
	maxContextBytes = 1 << 20
)

type charge struct {
	principal string
	bytes     int
}

func settingBytes(r Record) int { return len(r.Key) + len(r.Value) + settingOverhead }

func contextBytes(context string) int { return len(context) + contextOverhead }

// StoredBytes estimates the memory that the versions and the settings use.
func (s *State) StoredBytes() int {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.mu.space.Total()
}

// CheckSpace rejects a change if its principal has no space left for the records in d. A change
// that needs no additional space is always allowed, and so are the settings of the whole registry.
func (s *State) CheckSpace(c Change, d ChangePlan, limit int) error {
	s.mu.RLock()
	defer s.mu.RUnlock()
	var more, moreContexts int
	switch v := d.Result.Version; {
	case len(d.Records) == 0, c.Subject == "":
	case c.Kind == ChangeRegister && find(s.mu.subjects[v.Subject], v.Version) == nil:
		more = (&entry{Schema: v.Schema, subject: v.Subject}).sizeInBytes() + versionOverhead
		if context := contextOf(v.Subject); context != defaultContext && !s.mu.contexts[context] {
			moreContexts = contextBytes(context)
		}
	case c.Kind == ChangeSetConfig:
		more = s.mu.growthOfSetting(key{Type: keyConfig, Subject: c.Subject}, d.Records[0])
	case c.Kind == ChangeSetMode:
		more = s.mu.growthOfSetting(key{Type: keyMode, Subject: c.Subject}, d.Records[0])
	}
	if !s.mu.space.Allows(c.Principal, more, limit) {
		return Errorf(CodeTooLarge, "The registry is full: schemas and settings have reached their limit of %s of "+
			"broker memory. Only users whose own total stays within %s can still add more, until a small reserve "+
			"runs out. Permanently delete unused schemas, or increase karst.memory.limit. `kctl doctor` lists the "+
			"largest subjects.",
			humanize.Size(int64(limit)), humanize.Size(int64(fairshare.PerPrincipalLimit(limit))))
	}
	if !s.mu.contextSpace.Allows(c.Principal, moreContexts, maxContextBytes) {
		return Errorf(CodeTooLarge, "The registry has too many contexts; use an existing context")
	}
	return nil
}

// growthOfSetting returns how much more space a record takes than the setting that it replaces.
// Growth within a small record, such as a longer name of a level or mode, is not counted.
func (t *tables) growthOfSetting(k key, r Record) int {
	old, exists := t.settings[k]
	if exists && len(r.Value) < settingOverhead {
		return 0
	}
	return settingBytes(r) - old.charge.bytes
}

// SubjectSize is the space that a subject or a context takes, with its settings.
type SubjectSize struct {
	Subject string
	Bytes   int
}

// LargestSubjects returns the n largest subjects that the user may describe. Versions that are
// soft-deleted count.
func (v UserView) LargestSubjects(n int) []SubjectSize {
	sizes := map[string]int{}
	for subject, versions := range cloneMap(v.State, v.State.mu.subjects) {
		for _, e := range versions {
			sizes[subject] += e.sizeInBytes() + versionOverhead
		}
	}
	for k, setting := range cloneMap(v.State, v.State.mu.settings) {
		sizes[k.Subject] += setting.charge.bytes
	}
	var largest []SubjectSize
	for _, subject := range slices.SortedFunc(maps.Keys(sizes), func(a, b string) int {
		return cmp.Or(cmp.Compare(sizes[b], sizes[a]), cmp.Compare(a, b))
	}) {
		if len(largest) < n && subject != "" && (isContext(subject) || v.mayDescribe(subject)) {
			largest = append(largest, SubjectSize{subject, sizes[subject]})
		}
	}
	return largest
}
