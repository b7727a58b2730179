package health

import (
	"fmt"
	"slices"
	"time"

	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const (
	// notableDelay is how overdue syncs must be for a burst to be reported.
	notableDelay = 5 * time.Second
	// longestBurst is how long syncs may stay overdue before the disk counts as too slow for its
	// load.
	longestBurst = 5 * time.Minute
)

const reduceDiskLoadAdvice = "increase the disk's throughput, add a broker, or throttle each client id with `kctl quota set " +
	"--default-client-id produce=RATE`, so that the total produce rate stays below the disk's throughput"

// syncsOverdue reports disks that are behind with their syncs. That does not make the cluster
// unhealthy, because the page cache absorbs the records in the meantime, and clients continue.
func syncsOverdue(s *Snapshot) (out []Finding) {
	for _, m := range s.RegisteredBrokers() {
		for _, d := range m.Node.Dirs {
			if d.Syncs == nil || cannotSync(m.Node, d.Path) {
				continue
			}
			if f, notable := lateSyncs(*d.Syncs); notable {
				f.Subject = FindingSubjectForBroker(m.ID) + " " + d.Path
				out = append(out, f)
			}
		}
	}
	return out
}

// cannotSync reports whether a failure, which has its own finding, holds up a directory's syncs.
func cannotSync(n kctlmsg.Node, path string) bool {
	isSyncs := func(p kctlmsg.FailingTask) bool { return p.Part == string(taskhealth.KindSyncs) }
	return slices.ContainsFunc(n.DirProblems, func(d kctlmsg.DirProblem) bool { return d.Path == path }) ||
		n.Background != nil && slices.ContainsFunc(n.Background.Failing, isSyncs)
}

func lateSyncs(d kctlmsg.SyncDelay) (f Finding, notable bool) {
	overdue, lasted := time.Duration(d.OverdueMs)*time.Millisecond, time.Duration(d.ForMs)*time.Millisecond
	f = Finding{Severity: Info, For: lasted, Evidence: fmt.Sprintf(
		"records are flushed to disk %s later than the flush interval allows, so this broker could lose more "+
			"records than expected in a power loss",
		humanize.Duration(overdue.Round(time.Second)))}
	switch {
	case lasted >= longestBurst:
		f.Severity, f.Fix = Warning, reduceDiskLoadAdvice
		f.Evidence = "the disk has not kept up with writes for " + humanize.Duration(lasted) + ": " + f.Evidence
	case d.AfterCopy:
		f.Evidence = "the disk is still flushing data that replicas fetched while catching up: " + f.Evidence
		f.Fix = "no action is needed; this clears soon after the replicas have caught up"
	default:
		f.Evidence = "the disk is not keeping up with writes: " + f.Evidence
		f.Fix = "no action is needed if this is a short burst; otherwise " + reduceDiskLoadAdvice
	}
	return f, f.Severity == Warning || overdue >= notableDelay
}
