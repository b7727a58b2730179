// Package doctor implements `kctl doctor`, which diagnoses a cluster and prints findings with their
// fixes. It runs the cluster checks of package health, and adds local checks that depend on the
// machine where kctl runs: whether the brokers are reachable, clock skew, and the host's limits and
// disks. It also writes the diagnostic archive for --bundle.
package doctor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func findingColumns() []output.Column[health.Finding] {
	return []output.Column[health.Finding]{
		{
			Key: "severity", Doc: "critical (data or availability is at risk now), warning (data or availability " +
				"will be at risk), or info (for information only)",
			Value: func(f health.Finding) any { return string(f.Severity) }, Text: health.Finding.Label,
		},
		{
			Key: "id", Head: "FINDING", Doc: "finding ID, stable across releases",
			Value: func(f health.Finding) any { return f.ID },
			Text: func(f health.Finding) string {
				if f.IsListedUnderCause() {
					return "  " + f.ID
				}
				return f.ID
			},
		},
		{Key: "subject", Doc: "the affected resource", Value: func(f health.Finding) any { return f.Subject }},
		{Key: "evidence", Doc: "what was observed", Value: func(f health.Finding) any { return f.Evidence }},
		{Key: "fix", Doc: "recommended action", Value: func(f health.Finding) any { return f.Fix }},
		{
			Key: "cause", Head: "-", Doc: "root cause: the brokers that are down or impaired, the network, or the ID " +
				"of another finding; null if no root cause was identified",
			Value: func(f health.Finding) any { return output.NilIfEmpty(f.Cause) },
		},
		{
			Key: "target", Head: "-",
			Doc: "the topic or partitions (TOPIC[:P,P]) that the fix applies to, so that scripts can fix several " +
				"findings together; empty if the fix cannot be combined with others",
			Value: func(f health.Finding) any { return f.FixTarget() },
		},
		{
			Key: "accepted", Head: "-", Doc: "whether the finding is silenced by karst.findings.accepted",
			Value: func(f health.Finding) any { return f.Accepted },
		},
	}
}

// localCheck is a check that depends on the machine where kctl runs. The checks of the cluster
// itself are in package health. A check with host set must run on the broker's machine.
type localCheck struct {
	id, doc string
	host    bool
	run     func(*localEnv) []health.Finding
}

func localChecks() []localCheck {
	return []localCheck{
		{"listener-unreachable", "an advertised address is unreachable from this host", false, checkReachable},
		{"listener-loopback", "an advertised address is a loopback address", false, checkLoopback},
		{"clock-skew", "this host's clock differs from the controller's by more than 500 ms", false, checkClockSkew},
		{"descriptor-limit", "the open file limit is too low", true, checkDescriptors},
		{"map-count", "the memory map limit (vm.max_map_count) is too low", true, checkMapCount},
		{"swap", "broker memory may be swapped out", true, checkSwap},
		{"file-system", "a log directory is on tmpfs or NFS, or is mounted with access time updates", true, checkFileSystem},
		{"slow-sync", "fsync is slow", true, checkSync},
	}
}

// defaultChecks returns the checks that doctor runs without flags, or with --data.
func defaultChecks() checks { return checks{health.Checks(), localChecks()} }

// productionChecks returns the checks that run only if --production or --only selects them.
func productionChecks() checks {
	return checks{health.ProductionChecks(), []localCheck{
		{"check-yourself", "production checklist items that you must verify manually", false, uncheckableItems},
	}}
}

// CheckScope is what a check examines, which determines the flags that select it.
type CheckScope int

// The scopes, in the order of the manual.
const (
	ScopeCluster    CheckScope = iota
	ScopeClient                // the cluster as seen from the machine where kctl runs
	ScopeHost                  // selected by --data
	ScopeProduction            // selected by --production
)

// CheckInfo describes one check, for the manual's list of findings.
type CheckInfo struct {
	ID, Doc string
	Scope   CheckScope
}

// AllChecks lists all checks. An id occurs twice if checks of two scopes report it.
func AllChecks() (entries []CheckInfo) {
	usual, production := defaultChecks(), productionChecks()
	for _, c := range usual.cluster {
		entries = append(entries, CheckInfo{c.ID, c.Doc, ScopeCluster})
	}
	for _, c := range usual.local {
		scope := ScopeClient
		if c.host {
			scope = ScopeHost
		}
		entries = append(entries, CheckInfo{c.id, c.doc, scope})
	}
	for _, c := range production.cluster {
		entries = append(entries, CheckInfo{c.ID, c.Doc, ScopeProduction})
	}
	for _, c := range production.local {
		entries = append(entries, CheckInfo{c.id, c.doc, ScopeProduction})
	}
	return entries
}

// FindingIDs lists the ids of all findings.
func FindingIDs() (ids []string) {
	for _, e := range AllChecks() {
		ids = append(ids, e.ID)
	}
	return ids
}

// localEnv is the input of the checks that depend on the machine where kctl runs.
type localEnv struct {
	ctx        context.Context
	l          *admin.Client
	dir        string // a local data directory; empty without --data
	brokers    []health.Listener
	nodes      map[int32]kctlmsg.Node // of the brokers that responded
	controller kmsg.Requestor
	outage     bool // no controller responds, and a finding reports that
	lookup     func(ctx context.Context, network, host string) ([]netip.Addr, error)
}

// notChecked returns the finding for a local check that could not run. A missing file is expected,
// because only Linux has /proc.
func notChecked(what string, err error) []health.Finding {
	gap := ops.DataGapFromError(what, err)
	gap.Excused = gap.Excused || errors.Is(err, fs.ErrNotExist)
	return []health.Finding{gap.Finding()}
}

func Command(s *ui.Session) *cli.Command {
	return cmdline.KindReadOnly.Command(&cli.Command{
		Name: "doctor", ArgsUsage: "[FILE]",
		Usage: "diagnose problems in a cluster or on a host, and suggest fixes",
		Description: cmdline.BuildDescription("Checks the cluster and prints each finding (a detected problem) with its "+
			"evidence and a suggested fix. Exits with 10 if there is a critical finding, or a warning that has not "+
			"been accepted with `kctl notify accept`.\n\nWith --data, it also checks whether this host is suitable "+
			"for a broker. Host checks need no credentials. If the cluster cannot be queried, it is reported as not "+
			"checked; use --only host to skip the cluster checks.\n\nMost security findings have the severity info, "+
			"unless you specify --security.\n\nThe table combines identical findings into one row. -o wide and the "+
			"other output formats list each finding separately.\n\n--production runs the production checklist and "+
			"lists the items that cannot be checked automatically. With --production, security findings also affect "+
			"the exit status, as does any check that could not run.\n\n--bundle instead writes a diagnostic "+
			"archive for a bug report and lists its contents. The archive contains no secrets or records. "+
			"FILE is the name of the archive, or - for standard output.\n\n"+
			"For the IDs and meanings of all findings, see docs/findings.md.",
			"kctl doctor",
			"kctl doctor --production --data /var/lib/karst -o json",
			"kctl doctor --bundle",
			"kctl doctor --only leaderless,under-min-isr"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.StringFlag{Name: "data", Usage: "also check this host and its data directory `DIR`"},
			&cli.StringSliceFlag{Name: "only", Usage: "check only for these `FINDINGS` (comma-separated finding " +
				"IDs); specify host, together with --data, to select all host checks"},
			&cli.BoolFlag{Name: "security", Usage: "check only for security findings, and exit with 10 if there are any"},
			&cli.BoolFlag{Name: "production", Usage: "also check whether the cluster is ready for production"},
			&cli.BoolFlag{Name: "bundle", Usage: "write a diagnostic archive for a bug report (default FILE: " +
				"karst-bundle-TIME.tar.gz)"},
		}, output.Flags(), admin.ConnectionFlags()),
		Action: func(c *cli.Context) error {
			if c.Bool("bundle") {
				return writeBundle(s, c)
			}
			if c.NArg() > 0 {
				return exit.Usagef("unexpected argument %q: doctor accepts a FILE only with --bundle", c.Args().First())
			}
			if p, err := output.NewPrinter(s, c); err != nil || p.Format != "table" {
				return output.PrintListAction(s, findingColumns(), runDoctor)(c)
			}
			if ui.ReportWidth(s) == ui.UnlimitedWidth {
				return output.PrintListAction(s, findingColumns(), runGrouped)(c)
			}
			found, err := runGrouped(s, c)
			for i, f := range found {
				fmt.Fprint(s.Out, formatFinding(s, f))
				if i+1 == len(found) || !found[i+1].IsListedUnderCause() {
					fmt.Fprintln(s.Out)
				}
			}
			return err
		},
	})
}

// formatFinding formats a finding for a terminal.
func formatFinding(s *ui.Session, f health.Finding) string {
	width := ui.ReportWidth(s)
	if f.IsListedUnderCause() {
		text := ui.WrapText("  EFFECT  ", f.ID+"  "+f.Subject+"\n"+f.Evidence, width) + "\n"
		if f.DisplayFix() != "" {
			text += ui.WrapAdvice("          FIX  ", f.DisplayFix(), width) + "\n"
		}
		return text
	}
	label := f.Label()
	text := ui.WrapText(fmt.Sprintf("%-10s", label), f.ID+"  "+f.Subject+"\n"+f.Evidence, width)
	return s.ColourByState(label, label) + strings.TrimPrefix(text, label) + "\n" +
		ui.WrapAdvice("     FIX  ", f.Fix, width) + "\n"
}

// checks are the checks that the command's flags select.
type checks struct {
	cluster []health.Check
	local   []localCheck
}

// count returns the number of different ids.
func (k checks) count() int {
	ids := map[string]bool{}
	for _, c := range k.cluster {
		ids[c.ID] = true
	}
	for _, c := range k.local {
		ids[c.id] = true
	}
	return len(ids)
}

func (k checks) and(more checks) checks {
	return checks{slices.Concat(k.cluster, more.cluster), slices.Concat(k.local, more.local)}
}

// hostOnly returns the host checks, which need no cluster.
func (k checks) hostOnly() checks {
	return checks{local: slices.DeleteFunc(slices.Clone(k.local), func(c localCheck) bool { return !c.host })}
}

func chooseChecks(c *cli.Context) (checks, error) {
	only := strings.FieldsFunc(strings.Join(c.StringSlice("only"), ","), func(r rune) bool { return r == ',' })
	if slices.Contains(only, "host") {
		only = slices.DeleteFunc(only, func(id string) bool { return id == "host" })
		for _, k := range defaultChecks().hostOnly().local {
			only = append(only, k.id)
		}
	}
	slices.Sort(only)
	only = slices.Compact(only)
	wanted := func(id string) bool {
		if len(only) > 0 {
			return slices.Contains(only, id)
		}
		return c.Bool("production") || !c.Bool("security") || health.IsAboutSecurity(id)
	}
	offered := defaultChecks()
	if c.Bool("production") || len(only) > 0 {
		offered = offered.and(productionChecks())
	}
	chosen := checks{
		slices.DeleteFunc(offered.cluster, func(k health.Check) bool { return !wanted(k.ID) }),
		slices.DeleteFunc(offered.local, func(k localCheck) bool {
			return !wanted(k.id) || k.host && c.String("data") == ""
		}),
	}
	if chosen.count() < len(only) {
		return chosen, exit.Usagef("invalid --only %s: the list contains an unknown finding ID (see "+
			"docs/findings.md), or selects a host check although --data was not specified",
			strings.Join(only, ","))
	}
	return chosen, nil
}

// run returns the findings, the most urgent first. dir is a data directory on this machine, or
// empty.
func (k checks) run(ctx context.Context, l *admin.Client, dir string) (*health.Snapshot, []health.Finding, error) {
	snapshot, err := gatherSnapshot(ctx, l, k.cluster)
	if err != nil {
		return nil, nil, err
	}
	found := health.RunChecks(snapshot, k.cluster)
	here := &localEnv{
		ctx: ctx, l: l, dir: dir, brokers: snapshot.Live, nodes: snapshot.Nodes, lookup: net.DefaultResolver.LookupNetIP,
		controller: l.Kafka,
	}
	if _, responded := snapshot.Nodes[snapshot.Controller]; len(snapshot.Nodes) > 0 && !responded {
		here.outage = len(found) > 0 && found[0].Severity != health.Info
	} else if responded && slices.ContainsFunc(found, health.Finding.IsListedUnderCause) { // the seed broker may be partitioned away
		here.controller = l.Kafka.Broker(int(snapshot.Controller))
	}
	if len(snapshot.Nodes) > 0 && snapshot.Controller < 0 { // the metadata then lists dead brokers too
		here.brokers = slices.DeleteFunc(slices.Clone(here.brokers), func(l health.Listener) bool {
			_, responded := snapshot.Nodes[l.Broker]
			return !responded && slices.ContainsFunc(found, func(f health.Finding) bool {
				return f.Subject == health.FindingSubjectForBroker(l.Broker)
			})
		})
	}
	found = k.addLocal(here, found)
	snapshot.MarkAcceptedFindings(found)
	health.SortFindings(found)
	return snapshot, found, nil
}

// addLocal adds the findings of the local checks to those of the cluster.
func (k checks) addLocal(here *localEnv, ofCluster []health.Finding) []health.Finding {
	found := ofCluster
	for _, check := range k.local {
		for _, f := range check.run(here) {
			f.ID = cmp.Or(f.ID, check.id) // a not-checked finding has its own id
			same := func(o health.Finding) bool { return o.ID == f.ID && o.Subject == f.Subject }
			if !slices.ContainsFunc(ofCluster, same) { // both kinds of check compare clocks
				found = append(found, f)
			}
		}
	}
	return found
}

// runWithoutCluster runs only the host checks, after the cluster could not be queried. That is
// common, because the broker's system user has no Kafka credentials. If no host check is selected,
// it returns the error.
func (k checks) runWithoutCluster(s *ui.Session, c *cli.Context, cause error) ([]health.Finding, error) {
	host := k.hostOnly()
	if status, _ := exit.Classify(cause); host.count() == 0 || status != exit.Timeout && status != exit.Denied {
		return nil, cause
	}
	found := host.addLocal(&localEnv{dir: c.String("data")}, nil)
	if host.count() < k.count() {
		gap := health.MissingInput{What: "the cluster", Why: exit.ErrorText(cause)}.Finding()
		gap.Fix = "specify credentials and the address of a running broker. Alternatively, add --only host to check " +
			"only this host, and check the cluster from another machine"
		found = append(found, gap)
	}
	health.SortFindings(found)
	return found, host.reportSummary(c.Context, s, c, found)
}

// runGrouped is like runDoctor, but combines identical findings for the table format.
func runGrouped(s *ui.Session, c *cli.Context) (folded []health.Finding, _ error) {
	found, err := runDoctor(s, c)
	for _, f := range health.MergeFindings(found) {
		folded = append(folded, f.Finding)
	}
	return folded, err
}

func runDoctor(s *ui.Session, c *cli.Context) ([]health.Finding, error) {
	chosen, err := chooseChecks(c)
	if err != nil {
		return nil, err
	}
	if _, err := os.Stat(c.String("data")); c.IsSet("data") && errors.Is(err, fs.ErrNotExist) {
		return nil, &exit.Error{Status: exit.NotFound, Err: err}
	}
	l, ctx, closeClient, err := admin.Open(s, c, admin.WithoutClusterWarnings)
	if err != nil {
		return chosen.runWithoutCluster(s, c, err)
	}
	defer closeClient()
	snapshot, found, err := chosen.run(ctx, l, c.String("data"))
	if err != nil {
		return chosen.runWithoutCluster(s, c, err)
	}
	l.PrintObjectStoreStatus(snapshot)
	return found, chosen.reportSummary(ctx, s, c, found)
}

// reportSummary prints the overall result, or returns it as an error if the command must fail.
func (k checks) reportSummary(ctx context.Context, s *ui.Session, c *cli.Context, found []health.Finding) error {
	bad := 0
	for _, f := range found {
		if !f.Accepted && failsCommand(c, f) {
			bad++
		}
	}
	switch {
	case bad > 0:
		text := humanize.Count(k.count(), "check") + ", " + humanize.Count(bad, "finding")
		return &exit.Error{Status: exit.Unhealthy, Text: text, Advice: "see FIX for each finding"}
	case ctx.Err() != nil:
		return &exit.Error{
			Status: exit.Timeout, Text: "not all checks could be completed", Err: ctx.Err(), Advice: "increase --timeout",
		}
	case slices.ContainsFunc(found, func(f health.Finding) bool { return f.Loss }):
		s.Info("%s: the cluster is working, but records were deleted before an inactive group consumed them",
			humanize.Count(k.count(), "check"))
	case slices.ContainsFunc(found, isUnchecked):
		s.Info("%s, no problems found, but not everything could be checked", humanize.Count(k.count(), "check"))
	case slices.ContainsFunc(found, func(f health.Finding) bool { return f.Weakness && !f.Accepted }):
		s.Info("%s: the cluster is working, but `kctl doctor --security` reports problems", humanize.Count(k.count(), "check"))
	case slices.ContainsFunc(found, func(f health.Finding) bool { return f.IsAuthorizationFailure() && !f.Accepted }):
		s.Info("%s: the cluster is working, but some requests were denied", humanize.Count(k.count(), "check"))
	default:
		s.Info("%s, nothing to do", humanize.Count(k.count(), "check"))
	}
	return nil
}

// failsCommand reports whether a finding makes doctor exit with 10. With --production, every check
// that could not run counts, so that a user without permissions cannot pass the production
// checklist. The finding certificate-issuer-unknown does not count as a security problem, because
// it means only that a broker does not have its own root certificate.
func failsCommand(c *cli.Context, f health.Finding) bool {
	production := c.Bool("production")
	return f.Cause == "" && f.Severity != health.Info ||
		(production || c.Bool("security")) && health.IsAboutSecurity(f.ID) && f.ID != "certificate-issuer-unknown" ||
		production && f.ID == health.FindingIDNotChecked
}

func isUnchecked(f health.Finding) bool {
	return f.ID == health.FindingIDNotChecked || f.ID == "check-yourself"
}

// gatherSnapshot gathers what the chosen checks of the cluster and of this machine need.
func gatherSnapshot(ctx context.Context, l *admin.Client, checks []health.Check) (*health.Snapshot, error) {
	cluster, snapshotErr := admin.CollectClusterStatus(ctx, l)
	if exit.IsDenied(snapshotErr) {
		return nil, snapshotErr // otherwise most checks would pass without data
	}
	listeners := health.Check{Needs: health.SnapshotTopics}
	s, err := l.OpsClient().GatherHealthSnapshot(ctx, cluster, append([]health.Check{listeners}, checks...))
	if err != nil {
		return nil, err
	}
	if snapshotErr != nil && !operr.IsUnsupported(snapshotErr) { // these checks do not apply to Apache Kafka
		s.Gaps = append(s.Gaps, ops.DataGapFromError("the brokers, their logs and the quorum", snapshotErr))
	}
	s.Gaps = append(s.Gaps, s.MissingInputsFor(checks)...)
	l.OpsClient().GatherRecheckSnapshot(ctx, s, checks)
	return s, nil
}
