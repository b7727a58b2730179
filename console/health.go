package console

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/console/page"
	"github.com/karstlog/karst/protocol/private"
	"github.com/karstlog/karst/readmodel"
	"github.com/karstlog/karst/security/acl"
)

// diskWarning is the share of a disk from which it counts as filling.
const diskWarning page.Percent = 90

// findings has rows by severity.
type findings map[page.Tone][][]any

var severities = map[page.Tone]string{page.Bad: "critical", page.Warn: "warning", page.Info: "info"}

func (f findings) add(tone page.Tone, id string, subject any, evidence, fix string) {
	f[tone] = append(f[tone], []any{badge(tone, severities[tone]), id, subject, evidence, fix})
}

func (f findings) show(v *visit) {
	switch {
	case len(f[page.Bad]) > 0:
		v.Note(page.Bad, "Critical: data or service is at risk now. See the findings.")
	case len(f[page.Warn]) > 0:
		v.Note(page.Warn, "Degraded: the cluster needs attention. See the findings.")
	default:
		v.Note(page.Good, "Healthy: all brokers report, and every partition has a leader and all replicas in sync.")
	}
	if len(f) > 0 || v.Format() != "" {
		v.Table("Findings", "Severity, Finding, Subject, Evidence, Fix", slices.Concat(f[page.Bad], f[page.Warn], f[page.Info]))
	}
}

// examine finds what the view shows without asking any broker.
func examine(view *readmodel.View) findings {
	f := findings{}
	if view.Controller < 0 {
		f.add(page.Bad, "no-controller", link("quorum", "/quorum"), "the metadata log has no leader", "start a majority of the voters")
	}
	count := func(tone page.Tone, id string, n int, what, fix string) {
		if n > 0 {
			evidence := fmt.Sprintf("%d of %d partitions %s", n, view.Health.Partitions, what)
			f.add(tone, id, link("topics", "/topics?topics.sort=-health"), evidence, fix)
		}
	}
	count(page.Bad, "leaderless", view.Leaderless, "have no leader", "start the brokers that hold their replicas")
	count(page.Bad, "under-min-isr", view.UnderMinISR, "refuse acks=all", "bring their replicas back, or lower min.insync.replicas")
	count(page.Warn, "under-replicated", view.UnderReplicated, "have replicas out of sync", "check the followers' disks and network")
	for _, b := range view.Brokers {
		subject := link(fmt.Sprint("broker ", b.ID), fmt.Sprint("/broker?id=", b.ID))
		switch {
		case b.State == "fenced":
			f.add(page.Warn, "broker-down", subject, "it is fenced", "start it, or remove it with kctl broker remove")
		case b.Silent != "":
			f.add(page.Warn, "broker-silent", subject, b.Silent, "check its log, its release and its cluster port")
		case b.State == "draining":
			f.add(page.Warn, "broker-draining", subject, "it is kept from leading", "restart or undrain it")
		}
		if b.Node != nil {
			f.examineNode(subject, b.Node)
		}
		for _, c := range b.Security.Certificates {
			if state := certificateState(c); state.Tone != page.Good {
				evidence := fmt.Sprintf("the certificate of %s is valid until %s", c.Listener, c.Expires.UTC().Format(time.DateTime))
				f.add(state.Tone, "certificate-"+state.Text, subject, evidence, "renew it; the broker logs why it rejects a renewal")
			}
		}
	}
	return f
}

func certificateState(c readmodel.Certificate) page.Badge {
	switch {
	case time.Now().After(c.Expires):
		return badge(page.Bad, "expired")
	case c.Rejected:
		return badge(page.Warn, "renewal-rejected")
	case c.Expiring:
		return badge(page.Warn, "expiring")
	}
	return badge(page.Good, "valid")
}

func (f findings) examineNode(subject any, n *private.Node) {
	for _, d := range n.DirProblems {
		f.add(page.Bad, "dir-"+d.Kind, subject, d.Path+": "+d.Reason, "check the disk and its free space")
	}
	for _, d := range n.Dirs {
		if used(d) >= diskWarning {
			f.add(page.Warn, "disk-filling", subject, fmt.Sprintf("%s is %d%% full", d.Path, used(d)), "add space or shorten retention")
		}
	}
	if n.MetadataError != "" {
		f.add(page.Bad, "metadata-stalled", subject, n.MetadataError, "check the disk of its data directory")
	}
	if n.OfflineReplicas > 0 {
		f.add(page.Bad, "replicas-offline", subject, fmt.Sprintf("it cannot serve %d replicas", n.OfflineReplicas), "run kctl doctor")
	}
	for _, s := range n.Strangers {
		f.add(page.Warn, "foreign-cluster", subject, s.Addr+" belongs to cluster "+s.ClusterID, "correct the join addresses")
	}
}

func used(d private.Directory) page.Percent {
	if d.Total <= 0 {
		return -1
	}
	return page.Percent(100 * float64(d.Total-d.Usable) / float64(d.Total))
}

func overviewPage(v *visit) error {
	view := v.view
	examine(view).show(v)
	v.Tile("Brokers", fmt.Sprintf("%d of %d", len(reporting(v)), len(view.Brokers)))
	v.Tile("Partitions", view.Health.Partitions)
	v.Tile("Leaderless", view.Leaderless)
	v.Tile("Under-replicated", view.UnderReplicated)
	groups := readmodel.Unknown
	if view.GroupsComplete {
		groups = readmodel.Count(len(view.Groups))
	}
	v.Tile("Groups", groups)
	v.Tile("Stored", page.Bytes(view.Size))
	v.charts([]readmodel.Series{
		{Of: readmodel.BytesIn, Cluster: true}, {Of: readmodel.BytesOut, Cluster: true}, {Of: readmodel.Lag, Cluster: true},
	}, view.BytesIn, view.BytesOut, view.Lag)
	var rows [][]any
	for _, e := range v.Model.Events() {
		if (e.Topic == "" || v.seesTopic(e.Topic)) && (e.Kind != "config" || v.may(acl.DescribeConfigs, acl.Cluster, acl.ClusterName)) {
			rows = append(rows, []any{e.At, badge(page.Info, e.Kind), e.Text})
		}
	}
	v.Table("Recent events", "Time, Kind, Event", rows)
	return nil
}

func doctorPage(v *visit) error {
	f, ids := examine(v.view), reporting(v)
	ctx, cancel := v.briefly()
	defer cancel()
	logs, failures := make([]private.Logs, len(ids)), make([]error, len(ids))
	var wg sync.WaitGroup
	for i, id := range ids {
		wg.Go(func() { logs[i], failures[i] = private.DescribeLogs.Call(ctx, requester(v, id), private.Empty{}) })
	}
	wg.Wait()
	for i, id := range ids {
		subject := fmt.Sprint("broker ", id)
		if err := failures[i]; err != nil {
			f.add(page.Warn, "broker-silent", subject, err.Error(), "check its log and its cluster port")
		}
		for _, l := range logs[i].Logs {
			tone, evidence := page.Bad, "in a topic that you may not describe"
			if l.Kind == private.LogHeld {
				tone = page.Warn
			}
			if v.seesTopic(l.Topic) {
				evidence = fmt.Sprintf("%s-%d: %s", l.Topic, l.Partition, l.Reason)
			}
			f.add(tone, "log-"+l.Kind, subject, evidence, "kctl doctor prints the steps")
		}
	}
	for _, t := range v.view.Topics {
		if t.ReplicationFactor == 1 && len(v.view.Brokers) > 1 && v.seesTopic(t.Name) {
			f.add(page.Info, "single-replica", topicLink(t.Name), "one broken disk destroys it", "add replicas with kctl partition reassign")
		}
	}
	f.show(v)
	v.Note(page.Info, "This page checks the quorum, brokers, disks, certificates, replicas and logs. "+
		"The command below also checks listeners, clocks, topic settings and the host.")
	v.Command = "kctl doctor"
	return nil
}
