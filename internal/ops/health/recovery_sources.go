package health

import (
	"fmt"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// recoverySource is a place other than the replicas that has, or may have, a copy of corrupt or
// lost records.
type recoverySource struct {
	description string // a clause that describes the source
	fix         string // how to get the records from there after the repair
}

// recoverySources lists the places that may have a partition's records from offset from up to
// offset to: a mirror's source, the object store and standby clusters. If to is not greater than
// from, the end of the range is unknown.
func (s *Snapshot) recoverySources(topic string, c kctlmsg.NonReplicaCopies, from, to int64) (all []recoverySource) {
	source := "the source cluster of mirror " + c.Mirror
	switch {
	case c.Mirror == "":
	case c.MirrorEnded:
		has := source + " may still have the records that were mirrored from it"
		all = append(all, recoverySource{has, has + ", so consume them from there"})
	default:
		all = append(all, recoverySource{
			source + " has the records, unless they were deleted there",
			"run " + humanize.Command("`kctl mirror recover %s --topics %s --yes`", c.Mirror, onlyTopic(topic)) + " " +
				"to copy the records again, if the source cluster still has them",
		})
	}
	if max(from, c.ArchivedFrom) < c.ArchivedTo && (to <= from || to > c.ArchivedFrom) {
		all = append(all, archiveRecoverySource(topic, c))
	}
	var hosts []string
	for _, a := range s.Logs {
		hosts = append(hosts, a.Standbys...)
	}
	if len(hosts) > 0 {
		slices.Sort(hosts)
		has := "the standby cluster that connects from " + strings.Join(slices.Compact(hosts), ", ") + " may " +
			"have mirrored the records before the loss"
		all = append(all, recoverySource{has, has + ". If so, consume them from the standby, or cut over to the standby " +
			"and fail back as described in docs/standby.md"})
	}
	return all
}

func archiveRecoverySource(topic string, c kctlmsg.NonReplicaCopies) recoverySource {
	offsets := fmt.Sprintf(" has offsets %d to %d", c.ArchivedFrom, c.ArchivedTo-1)
	if !c.Backup {
		return recoverySource{
			"the object store" + offsets,
			"records that were uploaded before the loss are still in the object store, and become readable again " +
				"once local retention has removed their offsets from the broker's disk. Records that were not " +
				"uploaded must be produced again",
		}
	}
	fix := "a full cluster restore recovers the records that were backed up before the loss (docs/backup.md)"
	if !strings.HasPrefix(topic, "__") {
		fix = fmt.Sprintf("run `kctl backup restore --topic=%s --as=%.240[1]s-restored --yes` to restore the backup "+
			"into a new topic. This recovers the records that were backed up before the loss; if the latest backup "+
			"does not contain them, choose an earlier backup with --at",
			humanize.ShellQuote(topic))
	}
	return recoverySource{"the backup" + offsets, fix}
}

// recoverySourcesText returns the text that precedes the advice to repair a log.
func recoverySourcesText(copies []recoverySource) string {
	var has []string
	for _, c := range copies {
		has = append(has, c.description)
	}
	if len(has) == 0 {
		return ""
	}
	return strings.Join(has, "; ") + ". To recover the records, first repair the log, then rerun kctl doctor " +
		"for instructions. In this cluster, "
}
