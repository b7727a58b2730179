package health

import (
	"github.com/karstlog/karst/internal/util/humanize"
)

// minRedundancy is how many brokers, replicas or racks are needed to lose one and still have two.
const minRedundancy = 3

// ProductionChecks lists the checks that the checklist in docs/production.md requires in addition
// to Checks. They are not part of Checks, because a cluster that fails them still works, and may be
// configured that way on purpose. So they run only on request, and do not affect scripts that rely
// on the exit status of `kctl doctor`.
func ProductionChecks() []Check {
	return []Check{
		{"small-cluster", "fewer than three brokers", 0, smallCluster, nil},
		{"rack-missing", "brokers without a rack", 0, rackMissing, nil},
		{"settings-changing", "defaults that recently started to differ between brokers", SnapshotLogs, settingsChanging, nil},
		{"no-memory-limit", "brokers without a memory limit", 0, noMemoryLimit, nil},
		{"no-backups", "automatic backups are not enabled", SnapshotArchive, noBackups, nil},
		{"topic-without-backup", "topics that are excluded from backups", SnapshotTopics | SnapshotArchive, topicsWithoutBackup, nil},
		{"no-notifications", "no alert webhook or heartbeat URL is configured", 0, noNotifications, nil},
	}
}

func smallCluster(s *Snapshot) []Finding {
	if len(s.Nodes) == 0 {
		return []Finding{{
			ID: FindingIDNotChecked, Severity: Info, Subject: "brokers, racks, memory limits and backups",
			Evidence: "only Karst brokers report this information", Fix: "review these with the cluster's own tools",
		}}
	}
	if len(s.Brokers) >= minRedundancy {
		return nil
	}
	return []Finding{{
		Severity: Warning, Subject: theCluster,
		Evidence: "the cluster has " + humanize.Count(len(s.Brokers), "broker") + "; at least three are needed to " +
			"tolerate a broker failure",
		Fix: "add " + humanize.Count(minRedundancy-len(s.Brokers), "broker") + " with --join; see docs/cluster.md",
	}}
}

func rackMissing(s *Snapshot) []Finding {
	var ids []int32
	for _, b := range s.Brokers {
		if b.Rack == "" {
			ids = append(ids, b.ID)
		}
	}
	if len(ids) == 0 {
		return nil
	}
	return []Finding{{
		Severity: Warning, Subject: FormatBrokerIDs(ids),
		Evidence: "broker.rack is not set, so all replicas of a partition may be in one rack or zone",
		Fix: "set broker.rack to each broker's rack or availability zone, and restart the brokers one at a time. If " +
			"you have only one rack or zone, accept the risk with `kctl notify accept rack-missing`",
	}}
}

func noMemoryLimit(s *Snapshot) []Finding {
	var ids []int32
	for _, m := range s.RegisteredBrokers() {
		if limited := m.Node.HasMemoryLimit; limited != nil && !*limited {
			ids = append(ids, m.ID)
		}
	}
	if len(ids) == 0 {
		return nil
	}
	return []Finding{{
		Severity: Warning, Subject: FormatBrokerIDs(ids),
		Evidence: "no memory limit is set, so there will be no warning before the machine runs out of memory",
		Fix: "set karst.memory.limit, and restart the brokers one at a time; see docs/production.md for how to " +
			"choose the value",
	}}
}

// noBackups reports a cluster without automatic backups. It finds nothing if the brokers have not
// reported on their object store, which is a MissingInput.
func noBackups(s *Snapshot) []Finding {
	f := Finding{Severity: Warning, Subject: "backups"}
	switch b := s.Archive.Backups(); {
	case len(s.Nodes) == 0, s.HasArchive() && len(s.Archive) == 0:
		return nil
	case s.Archive.StoreURL() == "":
		f.Evidence = "the cluster has no object store for backups, so a deleted topic or a lost cluster cannot be restored"
		f.Fix = "set karst.store and karst.store.key on every broker, and restart the brokers one at a time; see " +
			"docs/backup.md"
	case !s.Archive.backsUpByDefault():
		f.Evidence = "karst.backup is false on the brokers, so new topics and consumer group offsets are not backed up"
		f.Fix = "kctl config set broker default karst.backup=true"
	case b != nil && b.IntervalMs == 0:
		f.Evidence = "karst.backup.interval.ms is 0, so backups are created only on demand"
		f.Fix = "kctl config set broker default karst.backup.interval.ms=900000"
	default:
		return nil
	}
	return []Finding{f}
}

// topicsWithoutBackup is only Info: somebody has set karst.backup=false on each of these topics.
func topicsWithoutBackup(s *Snapshot) (out []Finding) {
	if !s.Archive.backsUpByDefault() {
		return nil
	}
	backedUp := map[string]bool{}
	for _, r := range s.Archive {
		for _, t := range r.Topics {
			backedUp[t.Name] = backedUp[t.Name] || t.Backup
		}
	}
	for _, t := range s.Topics {
		if !backedUp[t.Name] {
			out = append(out, Finding{
				Severity: Info, Subject: t.Name, Topic: t.Name, Evidence: "this topic is excluded from backups",
				Fix: "if the topic must be recoverable after a disaster, run " +
					humanize.Command("`kctl config set topic %s karst.backup=true`", t.Name),
			})
		}
	}
	return out
}
