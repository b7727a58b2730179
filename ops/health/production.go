package health

import (
	"maps"
	"slices"

	"github.com/karstlog/karst/internal/humanize"
)

// safeCopies is how many brokers, replicas and racks it takes to lose one and still have two.
const safeCopies = 3

// ProductionChecks lists what the checklist in docs/production.md asks beyond Checks. They are not
// part of Checks, because a cluster that fails them works, and may be meant that way. So they run
// only on request, and no script that relies on doctor's exit status begins to fail.
func ProductionChecks() []Check {
	return []Check{
		{"small-cluster", "fewer than three brokers", 0, smallCluster, nil},
		{"two-replicas", "topics with two replicas", Topics, twoReplicas, nil},
		{"low-min-isr", "topics where one replica is enough for acks=all", Topics, lowMinISR, nil},
		{"rack-missing", "brokers without a rack", 0, rackMissing, nil},
		{"rack-shared", "partitions whose replicas could be in more racks", Topics, rackShared, nil},
		{"rack-holds-quorum", "a rack without which the metadata log has no leader", 0, rackHoldsQuorum, nil},
		{"no-memory-limit", "brokers without a memory limit", 0, noMemoryLimit, nil},
		{"no-backups", "a cluster that does not back itself up", Store, noBackups, nil},
		{"topic-without-backup", "topics that are left out of backups", Topics | Store, topicsWithoutBackup, nil},
	}
}

func smallCluster(s *Snapshot) []Finding {
	if len(s.Nodes) == 0 {
		return []Finding{{
			ID: NotChecked, Severity: Info, Subject: "brokers, racks, memory limits and backups",
			Evidence: "only Karst's brokers report them", Fix: "review them with the tools of that cluster",
		}}
	}
	if len(s.Brokers) >= safeCopies {
		return nil
	}
	return []Finding{{
		Severity: Warning, Subject: theCluster,
		Evidence: "it has " + humanize.Count(len(s.Brokers), "broker") + "; it takes three to survive the loss of one",
		Fix: "add " + humanize.Count(safeCopies-len(s.Brokers), "broker") +
			" with --join; docs/operations.md has the steps",
	}}
}

// twoReplicas leaves a partition with one replica to the check singleReplica.
func twoReplicas(s *Snapshot) []Finding {
	usable := len(s.Live) - s.Count("draining")
	bad := func(_ Topic, p Partition) bool { return len(p.Replicas) == 2 && usable >= safeCopies }
	out, _ := s.topicsWhere(bad, func(t Topic, ids []int32) Finding {
		return Finding{
			Severity: Warning,
			Evidence: "with two replicas, the loss of a broker either stops writes or leaves new records on one disk",
			Fix:      commandOn("kctl partition reassign %s -r %d --yes", partitionSelector(t, ids), safeCopies),
		}
	})
	return append(out, s.hiddenPartitions()...)
}

// hiddenPartitions reports the partitions that the brokers count and the user may not describe. The
// checks of topics pass over them.
func (s *Snapshot) hiddenPartitions() []Finding {
	hidden := s.Partitions.Total
	for _, t := range s.Topics {
		hidden -= len(t.Partitions)
	}
	if hidden <= 0 {
		return nil
	}
	return []Finding{Gap{
		What: humanize.Count(hidden, "partition"), Why: "you may not describe their topics", Excused: true,
	}.Finding()}
}

// lowMinISR waits until every partition of a topic has three replicas. Before that, its fix would
// stop the writes to some partition when one broker is lost.
func lowMinISR(s *Snapshot) (out []Finding) {
	few := func(p Partition) bool { return len(p.Replicas)-len(p.Adding) < safeCopies }
	for _, t := range s.Topics {
		if t.MinISR == 1 && !slices.ContainsFunc(t.Partitions, few) {
			out = append(out, Finding{
				Severity: Warning, Subject: t.Name, Topic: t.Name,
				Evidence: "min.insync.replicas=1: a write with acks=all can succeed with the record on one disk",
				Fix:      commandOn("kctl config set topic %s min.insync.replicas=2", t.Name),
			})
		}
	}
	return out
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
		Severity: Warning, Subject: BrokerList(ids),
		Evidence: "broker.rack is not set, so all replicas of a partition may be in one rack or zone",
		Fix:      "set broker.rack to the broker's rack or zone, and restart one broker at a time",
	}}
}

// racks maps the brokers to their racks. It is nil unless every broker has one: the check
// rackMissing reports the others.
func (c Cluster) racks() map[int32]string {
	racks := map[int32]string{}
	for _, b := range c.Brokers {
		if b.Rack == "" {
			return nil
		}
		racks[b.ID] = b.Rack
	}
	return racks
}

// distinctRacks returns the sorted racks of some brokers.
func distinctRacks(racks map[int32]string, ids []int32) (names []string) {
	for _, id := range ids {
		if rack, ok := racks[id]; ok {
			names = append(names, rack)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func rackShared(s *Snapshot) []Finding {
	racks := s.racks()
	all := len(distinctRacks(racks, slices.Collect(maps.Keys(racks))))
	bad := func(_ Topic, p Partition) bool {
		return len(distinctRacks(racks, p.Replicas)) < min(all, len(p.Replicas)-len(p.Adding))
	}
	out, _ := s.topicsWhere(bad, func(_ Topic, ids []int32) Finding {
		return Finding{
			Severity: Warning, Evidence: "replicas share a rack although another rack has none: " + firstTenIDs(ids),
			Fix: rebalanceFix + ", and `kctl partition rebalance --yes` carries it out",
		}
	})
	return out
}

func noMemoryLimit(s *Snapshot) (out []Finding) {
	var ids []int32
	for _, m := range s.Members() {
		switch limited := m.Node.HasMemoryLimit; {
		case limited == nil && m.Responded:
			out = append(out, Gap{
				What: "the memory limit of " + BrokerSubject(m.ID), Why: "the broker does not report it", Excused: true,
			}.Finding())
		case limited != nil && !*limited:
			ids = append(ids, m.ID)
		}
	}
	if len(ids) == 0 {
		return out
	}
	return append(out, Finding{
		Severity: Warning, Subject: BrokerList(ids),
		Evidence: "there is no memory limit, so nothing warns before the machine runs out of memory",
		Fix: "set karst.memory.limit, and restart one broker at a time; docs/production.md says how to choose " +
			"the value",
	})
}

// noBackups finds nothing if the brokers have not reported on their object store. That is a Gap.
func noBackups(s *Snapshot) []Finding {
	f := Finding{Severity: Warning, Subject: "backups"}
	switch b := s.Archive.Backups(); {
	case len(s.Nodes) == 0, s.HasArchive() && len(s.Archive) == 0:
		return nil
	case s.Archive.Store() == "":
		f.Evidence = "the cluster has no object store, so nothing brings back a deleted topic or a lost cluster"
		f.Fix = "set karst.store and karst.store.key on every broker, and restart one broker at a time; " +
			"docs/backup.md has the steps"
	case !s.Archive.backsUpByDefault():
		f.Evidence = "karst.backup is false on the brokers, so new topics and the offsets of groups are not backed up"
		f.Fix = "kctl config set broker default karst.backup=true"
	case b != nil && b.IntervalMs == 0:
		f.Evidence = "karst.backup.interval.ms is 0, so backups are made only on request"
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
				Severity: Info, Subject: t.Name, Topic: t.Name, Evidence: "no backup has this topic",
				Fix: "if you need its records after a disaster, run " +
					commandOn("`kctl config set topic %s karst.backup=true`", t.Name),
			})
		}
	}
	return out
}
