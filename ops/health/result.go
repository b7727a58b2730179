package health

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/pattern"
)

// Result is the outcome of one examination with all Checks. Several readers share it, so none may
// change its findings. The zero value means that there has been no examination.
type Result struct {
	Findings   []Finding
	Began      time.Time
	Err        error // why the cluster could not be examined; there are no findings then
	Controller int32 // as the brokers reported it; -1 if they know none

	blind      map[string]bool // ids of the checks that lacked some of their input
	begun      map[string]bool // see begunRefusals
	unheard    []int32         // registered brokers whose reports are missing
	unfenced   bool            // one of those may still serve clients
	leaderless map[string]bool // topics with a partition that no leader reports on
	unsure     []string        // groups that were not measured completely
}

// ResultOf examines a snapshot with all Checks.
func ResultOf(s *Snapshot) Result {
	r := Result{Began: s.Taken, Controller: s.Controller, leaderless: map[string]bool{}, unsure: s.UnsureGroups}
	r.Findings, r.blind = s.examine(Checks(), s.ungathered(Checks()))
	r.begun = s.begunRefusals()
	for _, m := range s.Members() {
		if _, silent := s.Silent[m.ID]; silent || !m.Responded {
			r.unheard, r.unfenced = append(r.unheard, m.ID), r.unfenced || m.Broker.State != "fenced"
		}
	}
	if s.Count("alive") < len(s.Brokers) { // these checks are silent while no broker could take a replica
		for _, id := range []string{"single-replica", "two-replicas", "rack-shared", "unbalanced"} {
			r.blind[id] = true
		}
	}
	for _, f := range r.Findings {
		if f.ID == leaderlessID && f.Topic != "" {
			r.leaderless[f.Topic] = true
		}
	}
	return r
}

// Known reports whether an examination was made, and has succeeded.
func (r Result) Known() bool { return r.Err == nil && !r.Began.IsZero() }

// Checked reports whether the examination had all that it takes to make an earlier finding again.
// Only then does the finding's absence mean that it has ended: a full disk is not cured by the
// death of its broker. But one dead broker does not keep the findings about the others open.
func (r Result) Checked(f Finding) bool {
	switch {
	case !r.Known():
		return false
	case f.ID == noControllerID || f.ID == brokerDown || f.ID == NotChecked: // the survey alone shows these
		return true
	case r.Controller < 0 || r.blind[f.ID] || r.begun[f.Key()] || r.leaderless[f.Topic],
		f.Group != "" && slices.Contains(r.unsure, f.Group):
		return false
	}
	if id, ok := f.Broker(); ok {
		return !slices.Contains(r.unheard, id)
	}
	return !r.unfenced
}

var (
	brokerInSubject = pattern.Lazy(`^(?:\S+ on )?broker (\d+)\b`)
	countInSubject  = pattern.Lazy(` \(\d+ of \d+ partitions\)$`)
)

// Broker returns the broker that the finding's subject is, or lies on.
func (f Finding) Broker() (id int32, ok bool) {
	m := brokerInSubject().FindStringSubmatch(f.Subject)
	if m == nil || f.Group != "" {
		return 0, false
	}
	n, err := strconv.ParseInt(m[1], 10, 32)
	return int32(n), err == nil
}

// Key is the same for one problem in successive examinations. It leaves out Topic, which is only an
// example unless the subject names it. Two findings of one examination can have the same key.
func (f Finding) Key() string {
	return strings.Join([]string{f.ID, f.name(), f.Group, f.Mirror}, "\x00")
}

// name is the subject without its count of partitions.
func (f Finding) name() string { return countInSubject().ReplaceAllString(f.Subject, "") }
