package console

import (
	"context"
	"slices"
	"time"

	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/humanize"
)

// HealthChecker provides the result of this broker's latest cluster health check, which all pages
// share. The check runs with more permissions than a user may have, so its findings must be
// redacted.
type HealthChecker interface {
	// LastResult returns the latest result immediately, and requests the next health check.
	LastResult() health.Result
	// AwaitResult waits for a health check that is due, until the context ends.
	AwaitResult(context.Context) health.Result
}

const (
	// healthCheckWait is how long a response that is never refreshed, such as an export, waits for
	// a health check.
	healthCheckWait = 3 * time.Second
	// staleFindings is the age of a result from which a live page refreshes early. A result gets
	// this old only if nobody has read it for a while.
	staleFindings = 45 * time.Second
)

// healthResult returns the shared result of the health check, and shows its age on the page. The
// result contains only the findings that the user may see, including problems that have appeared in
// the cluster view since the check. Call it only once for a page.
func (v *request) healthResult() (r health.Result) {
	if !v.mayDescribeCluster() {
		v.Examined = "Findings from kctl doctor are hidden because you do not have the Describe permission on the cluster."
		return r
	}
	outage := v.view.Controller < 0 || len(v.view.Unreported) > 0 // a health check may then be slow
	if v.Live && v.ExportFormat() == "" || outage || v.posted() {
		r = v.Findings.LastResult()
	} else {
		ctx, cancel := context.WithTimeout(v.ctx, healthCheckWait)
		defer cancel()
		r = v.Findings.AwaitResult(ctx)
	}
	age := time.Since(r.Began)
	v.Soon = age > staleFindings
	if r.Succeeded() {
		v.Examined = "Health checks last ran " + humanize.Duration(max(time.Second, age.Round(time.Second))) + " ago."
	}
	cluster := v.healthCluster()
	if current := r.WithoutRecoveredBrokers(cluster); len(current) < len(r.Findings) && v.view.At.After(r.Began) {
		r.Findings, v.Soon = current, true
	}
	r.Findings = v.redact(r.MergeQuickCheckFindings(health.QuickCheck(cluster, time.Now())))
	const unchecked = "logs, topics, transactions, groups, mirrors and backups"
	if r.Err != nil {
		gap := health.MissingInput{What: unchecked, Why: "the health checks failed to run: " + operr.ReplaceLibraryPhrases(r.Err.Error())}
		r.Findings = append(r.Findings, gap.Finding())
	} else if !r.Succeeded() {
		const note = "Not checked yet: " + unchecked + ". This broker is checking them now."
		if v.ExportFormat() == "" {
			v.AddNote(page.ToneInfo, note)
		} else {
			v.MarkIncomplete(note)
		}
	}
	return r
}

func (v *request) redact(found []health.Finding) (visible []health.Finding) {
	for _, f := range found {
		if f, shown := health.RedactFinding(f, v.decideForReader); shown {
			visible = append(visible, f)
		}
	}
	return visible
}

// hiddenResourceFindings returns the findings that report what `kctl doctor` could not check with
// this user's permissions.
func (v *request) hiddenResourceFindings() (out []health.Finding) {
	partitions, settings := 0, !v.may(acl.DescribeConfigs, acl.Cluster, acl.ClusterResourceName)
	for _, t := range v.view.Topics {
		if !v.seesTopic(t.Name) {
			partitions += t.Partitions
		} else if !v.may(acl.DescribeConfigs, acl.Topic, t.Name) {
			settings = true
		}
	}
	if partitions > 0 {
		out = append(out, health.UnauthorizedPartitionsFinding(partitions))
	}
	if settings {
		out = append(out, health.MissingInput{
			What: "some settings", Why: "you do not have the DescribeConfigs permission",
			Excused: true,
		}.Finding())
	}
	return out
}

// findingsByTopic groups the findings by the topics that they affect. A finding about a consumer
// group does not count for the group's topics.
func findingsByTopic(r health.Result) map[string][]health.Finding {
	all := map[string][]health.Finding{}
	for _, f := range r.Findings {
		if f.Group != "" || f.ID == health.FindingIDNotChecked {
			continue
		}
		all[f.Topic] = append(all[f.Topic], f)
		for _, named := range f.Names {
			if named.Type == acl.Topic && named.Name != f.Topic {
				all[named.Name] = append(all[named.Name], f)
			}
		}
	}
	return all
}

// showFindingsAbout adds the findings about a page's subject, and those that report that a failure
// has prevented the checks of the given parts.
func showFindingsAbout(v *request, parts health.SnapshotParts, about func(health.Finding) bool) {
	showSomeFindings(v, slices.DeleteFunc(v.healthResult().Findings, func(f health.Finding) bool {
		return !about(f) && !f.IsAboutMissingInput(parts)
	}))
}
