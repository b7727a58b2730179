package doctor

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/clustercmd"
	"github.com/karstlog/karst/cmd/kctl/internal/partitioncmd"
	"github.com/karstlog/karst/internal/tick"
)

// recheckPause separates two checks of a condition that may be transient, such as a lagging replica.
const recheckPause = 2 * time.Second

// recheck examines the cluster a second time, once for all checks. If that fails, the first result stands.
func (x *examination) recheck() *examination {
	if x.second == nil {
		x.second = x
		if tick.Sleep(x.ctx.Done(), recheckPause) {
			if second, err := examine(x.ctx, x.l, x.dir); err == nil {
				x.second = second
			}
		}
	}
	return x.second
}

func brokerSubject(id int32) string { return fmt.Sprint("broker ", id) }

func checkController(x *examination) []finding {
	if len(x.cluster.Nodes) == 0 || x.cluster.Controller >= 0 {
		return nil
	}
	a := x.cluster.NoController()
	return []finding{
		{severity: "critical", subject: "the cluster", evidence: "no leader can be elected and nothing changed: " + a.Text, fix: a.Fix},
	}
}

func checkBrokersDown(x *examination) (out []finding) {
	for _, r := range x.cluster.Rows() {
		if !r.Down() {
			continue
		}
		f := finding{
			severity: "critical", subject: brokerSubject(r.ID), evidence: fmt.Sprintf("%s; it has %d replicas", r.DownText(), r.Replicas),
			fix: fmt.Sprintf("start it; if its disk is lost, start an empty broker with --id %d; if it stays away, see `kctl cluster "+
				"decommission %d --dry-run`", r.ID, r.ID),
		}
		if r.State != "dead" {
			f.fix = "check that its process runs and that the other brokers and this machine can reach it; its log says more"
		}
		out = append(out, f)
	}
	if len(x.cluster.Nodes) > 0 {
		return out
	}
	assigned := map[int32]bool{}
	for _, t := range x.topics {
		for _, p := range t.Partitions {
			for _, id := range p.Replicas {
				assigned[id] = true
			}
		}
	}
	for _, id := range slices.Sorted(maps.Keys(assigned)) { // Apache Kafka lists only the brokers that are alive
		if !x.alive(id) {
			out = append(out, finding{
				severity: "critical", subject: brokerSubject(id), evidence: "it has replicas and is not alive", fix: "start it",
			})
		}
	}
	return out
}

func (x *examination) alive(id int32) bool {
	return slices.ContainsFunc(x.brokers, func(b kmsg.MetadataResponseBroker) bool { return b.NodeID == id })
}

func checkDraining(x *examination) (out []finding) {
	for _, r := range x.cluster.Rows() {
		if r.State == "draining" {
			a := r.Draining()
			out = append(out, finding{severity: "warning", subject: brokerSubject(r.ID), evidence: a.Text, fix: a.Fix})
		}
	}
	return out
}

// checkDirs makes the check for one kind of problem with log directories.
func checkDirs(kind string) func(*examination) []finding {
	return func(x *examination) (out []finding) {
		for _, r := range x.cluster.Rows() {
			for _, d := range r.DirProblems() {
				if d.Kind == kind {
					out = append(out, finding{
						severity: "critical", subject: brokerSubject(r.ID) + " " + d.Path, evidence: d.Reason, fix: clustercmd.DirFixes[kind],
					})
				}
			}
		}
		return out
	}
}

func checkDiskSize(x *examination) (out []finding) {
	for _, r := range x.cluster.Rows() {
		for _, d := range r.Node.Dirs {
			if d.Total <= 0 && d.Error == "" {
				out = append(out, finding{
					severity: "info", subject: brokerSubject(r.ID) + " " + d.Path,
					fix:      "limit the topics with retention.bytes and monitor the space yourself",
					evidence: "the file system reports no size, so karst.disk.reserve cannot stop writes before it is full",
				})
			}
		}
	}
	return out
}

func checkMetadataWrites(x *examination) (out []finding) {
	for _, r := range x.cluster.Rows() {
		if r.Node.MetadataError != "" {
			out = append(out, finding{
				severity: "critical", subject: brokerSubject(r.ID), evidence: r.Node.MetadataError, fix: clustercmd.MetadataFix,
			})
		}
	}
	return out
}

// checkMetadataLag finds brokers that, at the recheck, still lack metadata that was applied at the first check.
func checkMetadataLag(x *examination) (out []finding) {
	for _, r := range x.cluster.Rows() {
		if !r.Responded || r.Node.Applied >= x.cluster.Applied {
			continue
		}
		if n, ok := x.recheck().cluster.Nodes[r.ID]; ok && n.Applied < x.cluster.Applied {
			out = append(out, finding{
				severity: "critical", subject: brokerSubject(r.ID),
				evidence: fmt.Sprintf("it has applied the metadata log up to entry %d of %d, so it gives clients stale topics and leaders", n.Applied,
					x.cluster.Applied),
				fix: "check the disk of its --data and its connection to the controller (`kctl cluster raft list`); if both are sound, restart it",
			})
		}
	}
	return out
}

func checkStrangers(x *examination) (out []finding) {
	for _, r := range x.cluster.Rows() {
		for _, s := range r.Node.Strangers {
			out = append(out, finding{
				severity: "warning", subject: brokerSubject(r.ID),
				evidence: fmt.Sprintf("it looks for its cluster at %s, where a broker of cluster %s answers", s.Addr, s.ClusterID),
				fix:      "take the address out of --join, and give each cluster a --cluster-name of its own",
			})
		}
	}
	return out
}

func checkLevel(x *examination) []finding {
	text := x.cluster.LevelHeldBack()
	if text == "" {
		return nil
	}
	return []finding{
		{severity: "info", subject: "the cluster", evidence: text, fix: "finish the upgrade: start these brokers with the new release"},
	}
}

// outOfSync lists by broker the replicas outside the ISR, in the order of topics. Leaderless partitions have their own finding.
func (x *examination) outOfSync() map[int32][]admin.TopicPartition {
	out := map[int32][]admin.TopicPartition{}
	for _, t := range x.topics {
		for _, p := range t.Partitions {
			for _, id := range p.Replicas {
				if p.Leader >= 0 && !slices.Contains(p.ISR, id) {
					out[id] = append(out[id], admin.TopicPartition{Topic: *t.Topic, Partition: p.Partition})
				}
			}
		}
	}
	return out
}

// checkUnderReplicated reports replicas that are still out of sync at the recheck, unless a reassignment is adding them.
func checkUnderReplicated(x *examination) (out []finding) {
	first := x.outOfSync()
	if len(first) == 0 {
		return nil
	}
	second := x.recheck().outOfSync()
	ctx, cancel := context.WithTimeout(x.ctx, clustercmd.ResponseTimeout)
	defer cancel()
	moves, _ := partitioncmd.ListReassignments(ctx, x.l) // without an answer no replica is excused
	for _, id := range slices.Sorted(maps.Keys(first)) {
		still := map[admin.TopicPartition]bool{}
		for _, p := range second[id] {
			still[p] = !slices.Contains(moves[p].AddingReplicas, id)
		}
		behind := slices.DeleteFunc(first[id], func(p admin.TopicPartition) bool { return !still[p] })
		if len(behind) == 0 {
			continue
		}
		f := finding{
			severity: "warning", subject: brokerSubject(id), fix: "start the broker",
			evidence: fmt.Sprintf("%d of its replicas stay out of sync, the first in topic %s", len(behind), behind[0].Topic),
		}
		if x.alive(id) {
			f.fix = "resolve the other findings about this broker; if there are none, it is still catching up or its log names the cause"
		}
		out = append(out, f)
	}
	return out
}

// responsive are the live brokers without those known not to answer, each of which would cost a timeout.
func (x *examination) responsive() (ids []int32) {
	for _, b := range x.brokers {
		if _, responded := x.cluster.Nodes[b.NodeID]; responded || len(x.cluster.Nodes) == 0 {
			ids = append(ids, b.NodeID)
		}
	}
	return ids
}

// awaited are the absent brokers for which partitions of a topic wait.
func (x *examination) awaited(topic string) (ids []int32) {
	for _, b := range x.cluster.Brokers {
		if slices.Contains(b.AwaitedTopics, topic) {
			ids = append(ids, b.ID)
		}
	}
	return ids
}
