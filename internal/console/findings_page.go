package console

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/clusterview"
	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

var tones = map[health.Severity]page.Tone{health.Critical: page.ToneBad, health.Warning: page.ToneWarn, health.Info: page.ToneInfo}

// showFindings shows the findings about the whole cluster, the most urgent first, below a headline
// about its health. Exports have the additional column ID.
func showFindings(v *request, c health.Cluster, r health.Result) {
	setHealthHeadline(v, c, r)
	var rows [][]any
	for _, f := range v.mergeFindings(r.Findings) {
		rows = append(rows, append(findingRow(v, f), f.ID))
	}
	findingsTable(v, ", ID", rows)
}

// showSomeFindings adds the table of findings to a page about one subject, such as a broker. A
// warning replaces a headline that reports no problem.
func showSomeFindings(v *request, found []health.Finding) {
	if worst, ok := health.MostSevere(found); ok && v.Leading != nil && v.Leading.Tone == page.ToneGood {
		v.SetHeadline(tones[worst.Severity], findingHeadline(worst), append([]string{v.Leading.Text}, v.Leading.Details...)...)
	}
	var rows [][]any
	causeShown := false
	for _, f := range v.mergeFindings(found) {
		causeShown = causeShown || f.IsRootCause()
		if !causeShown { // do not label it a consequence of a hidden cause
			f.Cause = ""
		}
		rows = append(rows, findingRow(v, f))
	}
	findingsTable(v, "", rows)
}

func findingHeadline(f health.Finding) string {
	if f.ID == health.FindingIDNotChecked {
		return fmt.Sprintf("Not checked: %s.", f.Subject)
	}
	return fmt.Sprintf("Problem with %s: %s.", f.Subject, strings.TrimSuffix(f.Evidence, "."))
}

const searchFindings = "findings.q"

// mergeFindings merges equal findings, except in an export and in a search.
func (v *request) mergeFindings(found []health.Finding) (out []health.MergedFinding) {
	if v.ExportFormat() == "" && v.param(searchFindings) == "" {
		return health.MergeFindings(found)
	}
	for _, f := range found {
		out = append(out, health.MergedFinding{Finding: f})
	}
	return out
}

func findingRow(v *request, f health.MergedFinding) []any {
	subject := subjectLink(f.Finding)
	if len(f.All) > 1 {
		subject = link(f.Subject, v.With(searchFindings, f.ID))
	}
	var severity any = badge(tones[f.Severity], string(f.Severity))
	if f.Accepted {
		severity = page.DisplayValue{As: badge(page.ToneInfo, f.Label()), Export: string(f.Severity)}
	} else if f.IsListedUnderCause() {
		severity = page.DisplayValue{As: page.ColouredValue{Tone: tones[f.Severity], Value: "↳ consequence"}, Export: string(f.Severity)}
	}
	evidence := f.Evidence
	if f.ID == health.FindingIDNotChecked { // other findings name the error codes that clients receive
		evidence = operr.TextWithoutErrorCodes(evidence)
	}
	return []any{
		severity,
		f.ID,
		subject,
		page.DisplayValue{As: page.Prose(evidence), Export: f.Evidence},
		page.DisplayValue{As: page.Prose(f.DisplayFix()), Export: f.Fix},
	}
}

func findingsTable(v *request, moreColumns string, rows [][]any) {
	t := v.AddTable("Findings", "Severity, Finding, Subject, Evidence, Fix"+moreColumns, rows)
	t.AboveCharts, t.ExportOnly = true, len(rows) == 0
	t.HideColumns("ID")
}

func subjectLink(f health.Finding) any {
	var id int32
	switch _, err := fmt.Sscanf(f.Subject, "broker %d", &id); {
	case err == nil:
		return link(f.Subject, brokerURL(id))
	case f.Group != "":
		return link(f.Subject, urlByID("/group", f.Group))
	case f.Mirror != "":
		return mirrorLink(f.Subject, f.Mirror)
	case f.Topic != "":
		return link(f.Subject, urlByName("/topic", f.Topic))
	case f.Subject == "backups" || f.Subject == "restore":
		return link(f.Subject, "/backups")
	case f.ID == "no-controller":
		return link(f.Subject, "/quorum")
	case f.ID == "leaderless" || strings.HasPrefix(f.ID, "under-"):
		return link(f.Subject, "/topics?topics.sort=-health")
	}
	return f.Subject
}

// healthCluster builds the input of the health checks from the cluster view alone, so that the
// overview needs no request to any broker.
func (v *request) healthCluster() health.Cluster {
	view, c := v.view, health.Cluster{Nodes: map[int32]kctlmsg.Node{}, Relayed: true}
	c.Controller = view.KnownController
	c.Partitions = kctlmsg.PartitionCounts{
		Total: view.Health.Partitions, Leaderless: view.Leaderless, UnderReplicated: view.UnderReplicated,
		UnderMinISR: view.UnderMinISR, Reassigning: view.Moving,
	}
	for _, b := range view.Brokers {
		member := kctlmsg.Broker{
			ID: b.ID, Rack: b.Rack, State: b.State, Leaders: b.Leaders, Replicas: b.Replicas, OutOfSync: b.OutOfSync,
		}
		if registered, ok := view.Image.Broker(metadata.BrokerID(b.ID)); ok {
			member.ClusterAddr = registered.ClusterAddr
		}
		if addrs := v.addressesOf(b.ID); len(addrs) > 0 {
			member.Addr = addrs[0]
		}
		if b.State == "fenced" {
			member.FencedMs = v.FencedFor(metadata.BrokerID(b.ID)).Milliseconds()
		}
		c.Brokers = append(c.Brokers, member)
		if b.Node != nil {
			c.Nodes[b.ID] = *b.Node
		}
	}
	return c
}

func certificateState(c clusterview.Certificate) page.Badge {
	switch state := health.CertificateState(kctlmsg.Certificate(c), time.Now()); state {
	case health.CertValid:
		return badge(page.ToneGood, state)
	case health.CertExpired, health.CertInvalid:
		return badge(page.ToneBad, state)
	default:
		return badge(page.ToneWarn, state)
	}
}

func usedPercent(d kctlmsg.LogDir) page.Percent {
	if d.Total <= 0 {
		return -1
	}
	return page.Percent(100 * float64(d.Total-d.Usable) / float64(d.Total))
}

func doctorPage(v *request) error {
	v.Command = "kctl doctor"
	if v.param("checks") == "quick" {
		v.Query = &page.Form{Title: "Run the checks", Fields: []page.Field{
			{Name: "checks", Label: "Checks", Options: []string{"all", "quick"}},
		}}
		c := v.healthCluster()
		r := health.Result{Findings: slices.DeleteFunc(v.healthResult().Findings, func(f health.Finding) bool {
			return f.RequiredSnapshotParts()&(health.SnapshotMirrors|health.SnapshotArchive) == 0 &&
				!f.IsAboutMissingInput(health.SnapshotMirrors|health.SnapshotArchive)
		})}
		r.Findings = r.MergeQuickCheckFindings(v.redact(health.QuickCheck(c, time.Now())))
		showFindings(v, c, r)
		v.AddNote(page.ToneInfo, "Only the quick checks were run. The full checks also inspect every partition, transaction "+
			"and group.")
		return nil
	}
	client := v.ops()
	cluster, err := client.SurveyCluster(v.ctx)
	if err != nil {
		return err
	}
	cluster.Relayed = true
	r, err := client.RunHealthChecks(v.ctx, cluster)
	if err != nil {
		return err
	}
	r.Findings = v.redact(r.Findings)
	showFindings(v, cluster, r)
	v.AddNote(page.ToneInfo, "The command below reports the same findings. It also checks the machine that it runs on, and "+
		"checks broker addresses and clocks from that machine.")
	return nil
}
