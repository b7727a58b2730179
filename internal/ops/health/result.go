package health

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/util/lazyregexp"
)

// Result is the outcome of one run of all Checks. Several callers share it, so none may modify its
// findings. The zero value means that the checks have not run.
type Result struct {
	Findings   []Finding
	Began      time.Time
	Err        error // why the checks could not run; there are no findings then
	Controller int32 // the id that the brokers reported; -1 if none
	Partitions int   // how many were checked

	unchecked        map[string]bool // ids of the checks whose input was incomplete
	pendingErrors    map[string]bool // see pendingErrorKeys
	unresponsive     []int32         // registered brokers whose reports are missing
	mayStillServe    bool            // an unresponsive broker is not fenced, and may still serve clients
	unmeasuredGroups []string        // groups that were not measured completely
	leaderless       map[string]bool // for each topic, whether it has a leaderless partition
}

// RunAllChecks runs all Checks on a snapshot.
func RunAllChecks(s *Snapshot) Result {
	r := Result{Began: s.Taken, Controller: s.Controller, Partitions: s.Partitions.Total, leaderless: map[string]bool{}}
	r.Findings, r.unchecked = s.runChecks(Checks(), s.ungatheredGaps(Checks()))
	r.pendingErrors, r.unmeasuredGroups = s.pendingErrorKeys(), s.UnsureGroups
	for _, m := range s.RegisteredBrokers() {
		if _, silent := s.LogErrors[m.ID]; silent || !m.Responded {
			r.unresponsive, r.mayStillServe = append(r.unresponsive, m.ID), r.mayStillServe || m.Broker.State != "fenced"
		}
	}
	if s.CountBrokersInState("alive") < len(s.Brokers) { // these checks find nothing while no broker could accept a replica
		for _, id := range []string{"single-replica", "two-replicas", "rack-shared", "unbalanced"} {
			r.unchecked[id] = true
		}
	}
	if s.isStarting() {
		r.unchecked["store-halted"], r.unchecked["backup-overdue"] = true, true
	}
	for _, t := range s.Topics {
		r.leaderless[t.Name] = false
	}
	for _, f := range r.Findings {
		if f.ID == leaderlessID && f.Topic != "" {
			r.leaderless[f.Topic] = true
		}
	}
	return r
}

// Succeeded reports whether the checks have run without an error.
func (r Result) Succeeded() bool { return r.Err == nil && !r.Began.IsZero() }

// WasChecked reports whether this run had all the input needed to produce an earlier finding again.
// Only then does the finding's absence mean that it is resolved: a full disk is not fixed by the
// death of its broker. But one dead broker does not keep the findings about other brokers open.
func (r Result) WasChecked(f Finding) bool {
	switch {
	case !r.Succeeded():
		return false
	case f.ID == noControllerID || f.ID == brokerDownID || f.ID == FindingIDNotChecked: // these need only the brokers' own descriptions
		return true
	case r.Controller < 0 || r.pendingErrors[f.IncidentKey()] || r.leaderless[f.Topic],
		slices.ContainsFunc(f.incidentFamily().ids, func(id string) bool { return r.unchecked[id] }),
		f.Group != "" && slices.Contains(r.unmeasuredGroups, f.Group):
		return false
	}
	if id, ok := f.Broker(); ok {
		return !slices.Contains(r.unresponsive, id)
	}
	return !r.mayStillServe
}

// TopicWasChecked reports whether a topic existed during this run, and its settings, logs and
// transactions were checked.
func (r Result) TopicWasChecked(name string) bool {
	_, existed := r.leaderless[name]
	return existed && r.WasChecked(Finding{ID: "log-damaged", Topic: name}) && !r.unchecked["hanging-transaction"]
}

// MergeQuickCheckFindings returns the result's findings, plus the new ones among those of a later
// QuickCheck. A QuickCheck often has only a count where the full run has names, so findings are
// compared by id and broker.
func (r Result) MergeQuickCheckFindings(quick []Finding) []Finding {
	found := slices.Clone(r.Findings)
	for _, q := range quick {
		broker, onBroker := q.Broker()
		covers := func(f Finding) bool {
			if f.ID != q.ID || f.Severity != q.Severity && f.Severity != Critical {
				return false
			}
			id, ok := f.Broker()
			return !onBroker || ok && id == broker
		}
		if !slices.ContainsFunc(r.Findings, covers) {
			found = append(found, q)
		}
	}
	found = withoutSuperseded(found)
	SortFindings(found)
	return found
}

// WithoutRecoveredBrokers returns the findings, except for those about a broker that was down or
// draining and that a later description of the cluster shows back in service. The effects of that
// broker's absence are omitted too, because QuickCheck reports those that remain.
func (r Result) WithoutRecoveredBrokers(later Cluster) []Finding {
	var back []int32
	for _, f := range r.Findings {
		if id, ok := f.Broker(); ok && (f.ID == brokerDownID || f.ID == drainingID) && later.stateOf(id) == "alive" {
			back = append(back, id)
		}
	}
	return slices.DeleteFunc(slices.Clone(r.Findings), func(f Finding) bool {
		ofState := f.ID == brokerDownID || f.ID == drainingID || f.ID == "under-replicated"
		return f.ID != FindingIDNotChecked && slices.ContainsFunc(back, func(id int32) bool {
			return slices.Contains(f.brokers, id) || ofState && f.IsAboutBroker(id)
		})
	})
}

var (
	brokerInSubject = lazyregexp.New(`^(?:\S+ on )?broker (\d+)\b`)
	countInSubject  = lazyregexp.New(` \(\d+ of \d+ partitions\)$`)
)

// Broker returns the broker that the finding's subject names, either directly or as the location of
// a log.
func (f Finding) Broker() (id int32, ok bool) {
	m := brokerInSubject().FindStringSubmatch(f.Subject)
	if m == nil || f.Group != "" {
		return 0, false
	}
	n, err := strconv.ParseInt(m[1], 10, 32)
	return int32(n), err == nil
}

// IsAboutBroker reports whether the finding's subject names a broker, alone or among others.
func (f Finding) IsAboutBroker(id int32) bool {
	if list, ok := strings.CutPrefix(strings.TrimPrefix(f.Subject, "links of "), "brokers "); ok && f.Topic == "" {
		return slices.Contains(strings.Fields(strings.ReplaceAll(list, ",", " ")), strconv.Itoa(int(id)))
	}
	only, ok := f.Broker()
	return ok && only == id
}

// baseSubject returns the subject without its count of partitions.
func (f Finding) baseSubject() string { return countInSubject().ReplaceAllString(f.Subject, "") }
