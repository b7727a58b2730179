package console

import (
	"cmp"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/clusterview"
	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/ops/mirrorops"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

var mirrorTones = map[string]page.Tone{
	kctlmsg.MirrorStateMirroring: page.ToneGood, kctlmsg.MirrorStatePaused: page.ToneWarn,
	kctlmsg.MirrorStateStopping: page.ToneWarn, kctlmsg.MirrorStateFailed: page.ToneBad,
}

// progressInfo is the mirroring progress of a mirror, a topic or a partition.
type progressInfo struct {
	kctlmsg.MirrorLag
	state     string
	ended     bool
	obstacles []mirror.CatchUpBlocker
}

func mirrorProgress(m kctlmsg.Mirror) progressInfo {
	return progressInfo{m.MirrorLag, m.State, mirror.IsEndedState(m.State), mirror.CatchUpBlockers(m, 0)}
}

func partProgress(state string, l kctlmsg.MirrorLag, ended bool) progressInfo {
	return progressInfo{l, state, ended, mirror.LagBlockers(l, 0)}
}

// badge shows the state. A running mirror gets the colour of a warning while its lag is unknown, as
// when its source cluster does not respond.
func (p progressInfo) badge() page.Badge {
	if p.state == kctlmsg.MirrorStateMirroring && mirror.PercentCopied(p.MirrorLag, p.obstacles) < 0 {
		return badge(page.ToneWarn, p.state)
	}
	return badge(cmp.Or(mirrorTones[p.state], page.ToneInfo), p.state)
}

func lagCell(l kctlmsg.MirrorLag) any {
	if l.Last == nil {
		return l.LagRecords
	}
	unknown := page.ValueWithHint{Value: toneIf(true, page.ToneWarn, clusterview.UnknownCount), Hint: mirrorops.FormatLastKnownLag(*l.Last)}
	return page.DisplayValue{As: unknown, Export: l.LagRecords}
}

func mirrorLink(text, name string) page.Link {
	return link(text, "/mirrors?mirror="+url.QueryEscape(name))
}

// mirrorStatus asks for the status that `kctl mirror status` shows. It sends no request if the
// cluster has no mirrors.
func (v *request) mirrorStatus(q kctlmsg.DescribeMirrorsRequest) ([]kctlmsg.Mirror, error) {
	all := metadata.MirrorsOf(v.Image())
	if _, ok := all.Get(q.Name); all.Len() == 0 || q.Name != "" && !ok {
		return nil, nil
	}
	ctx, cancel := v.shortContext()
	defer cancel()
	status, err := kctlmsg.DescribeMirrors.Call(ctx, v.client.SeedBrokers()[0], q)
	return status.Mirrors, cmp.Or(err, status.Err())
}

func mirrorsPage(v *request) error {
	name := v.param("mirror")
	mirrors, err := v.mirrorStatus(kctlmsg.DescribeMirrorsRequest{Name: name, Partitions: name != ""})
	switch {
	case err != nil:
		return err
	case name != "" && len(mirrors) == 0:
		return httpErrorf(http.StatusNotFound, "Mirror %.200q does not exist.", name)
	case name != "":
		showMirror(v, mirrors[0])
		return nil
	case len(mirrors) == 0:
		v.AddNote(page.ToneInfo, "A mirror continuously copies topics from another cluster and preserves their offsets. The "+
			"command below shows how to create one.")
		v.Command = "kctl mirror create --help"
	default:
		v.Command = "kctl mirror list"
	}
	var rows [][]any
	for _, m := range mirrors {
		p := mirrorProgress(m)
		rows = append(rows, slices.Concat(
			[]any{mirrorLink(m.Name, m.Name), p.badge(), m.Settings["bootstrap.servers"], len(m.Topics)},
			p.cells(), []any{p.caughtUpCell()}))
	}
	v.AddTable("Mirrors", "Mirror, State, Source, Topics, "+progressColumns+", Caught up", rows)
	showMirrorFindings(v, mirrors)
	return nil
}

const progressColumns = "Copied, Lag, Time lag, Rate, Time left"

// cells returns the five cells of progressColumns. They are empty once the mirroring has ended:
// after a failover, "100%" would be untrue.
func (p progressInfo) cells() []any {
	if p.ended {
		return make([]any, 5)
	}
	return []any{
		page.Progress(mirror.PercentCopied(p.MirrorLag, p.obstacles)), lagCell(p.MirrorLag), page.Millis(p.LagMs),
		page.Rate(p.BytesPerSecond), page.Millis(p.LeftMs),
	}
}

func (p progressInfo) caughtUpCell() any {
	switch {
	case p.ended:
		return nil
	case len(p.obstacles) > 0:
		return page.DisplayValue{As: page.Prose("no: " + p.obstacles[0].Reason), Export: false}
	}
	return page.DisplayValue{As: "yes", Export: true}
}

func showMirrorFindings(v *request, mirrors []kctlmsg.Mirror) {
	showFindingsAbout(v, health.SnapshotMirrors, func(f health.Finding) bool {
		return slices.ContainsFunc(mirrors, func(m kctlmsg.Mirror) bool { return m.Name == f.Mirror }) &&
			(f.Severity != health.Info || v.param("mirror") == "") // a mirror's page has the whole lists
	})
}

// tableIfAny leaves an empty table out of the page, but not out of an export.
func tableIfAny(v *request, title, columns string, rows [][]any) *page.Table {
	if len(rows) == 0 && v.ExportFormat() == "" {
		return &page.Table{}
	}
	return v.AddTable(title, columns, rows)
}

func showMirror(v *request, m kctlmsg.Mirror) {
	mirrorTabs(v, m.Name, "Status")
	v.Command = "kctl mirror status " + humanize.ShellQuote(m.Name)
	p := mirrorProgress(m)
	progress := p.cells()
	v.AddTile("State", p.badge())
	for i, label := range []string{"Copied", "Lag", "Time lag", "Rate", "Time left"} {
		v.AddTile(label, progress[i])
	}
	v.AddTile("Groups", m.Groups)
	v.AddTile("ACLs", m.ACLs)
	v.AddTile("Quotas", m.Quotas)
	for _, o := range p.obstacles {
		v.AddNote(page.ToneInfo, "The mirror has not caught up: "+o.Reason+".")
	}
	showMirrorFindings(v, []kctlmsg.Mirror{m})
	waits := tableIfAny(v, "Cut-over waits for", "Reason", noteRows(v, m.Waiting))
	waits.Title = "Why the cutover is waiting" // its key in exports is "cut_over_waits_for"
	if !m.IsStopping() {
		waits.Title = "Why the last cutover did not complete"
	}
	showMirrorTopics(v, m)
	// The table's key in exports is "missing_rights".
	tableIfAny(v, "Missing rights", "Reason", noteRows(v, m.MissingPermissions)).Title = "Missing permissions"
	tableIfAny(v, "Not copied", "Reason", noteRows(v, m.Skipped))
	var users, settings [][]any
	for _, name := range m.UsersToCreate {
		users = append(users, []any{name})
	}
	for _, name := range slices.Sorted(maps.Keys(m.Settings)) {
		settings = append(settings, []any{name, m.Settings[name]})
	}
	tableIfAny(v, "Users to create", "User", users)
	v.AddTable("Settings", "Setting, Value", settings)
}

func showMirrorTopics(v *request, m kctlmsg.Mirror) {
	var topics, partitions [][]any
	for _, t := range m.Topics {
		if t.Name == kctlmsg.HiddenName || !v.seesTopic(t.Name) {
			continue
		}
		progress := partProgress(t.State, t.MirrorLag, t.MirroringEnded())
		row := []any{topicLink(t.Name), progress.badge(), t.PartitionCount}
		topics = append(topics, append(row, progress.cells()...))
		for _, p := range t.Partitions {
			if t.MirroringEnded() {
				break
			}
			partitions = append(partitions, []any{
				t.Name, page.ID(p.Partition), partProgress(p.State, p.MirrorLag, false).badge(), brokerLink(p.Leader),
				page.ID(p.HighWatermark), page.ID(p.SourceEnd), lagCell(p.MirrorLag), page.Millis(p.LagMs), p.Error,
			})
		}
	}
	v.AddTable("Topics", "Topic, State, Partitions, "+progressColumns, topics)
	tableIfAny(v, "Partitions", "Topic, Partition, State, Leader, End, Source end, Lag, Time lag, Error", partitions)
	showPendingDeletions(v, m)
}

func showPendingDeletions(v *request, m kctlmsg.Mirror) {
	var pending [][]any
	for _, t := range m.Topics {
		if t.Name == kctlmsg.HiddenName || !v.seesTopic(t.Name) {
			continue
		}
		for _, p := range t.Pending {
			due := time.UnixMilli(p.DueAtMs)
			if p.Setting == "" {
				pending = append(pending, []any{t.Name, page.ID(p.Partition), "log start", page.ID(p.Start), due})
			} else if v.may(acl.DescribeConfigs, acl.Topic, t.Name) {
				pending = append(pending, []any{t.Name, nil, p.Setting, p.Value, due})
			}
		}
	}
	tableIfAny(v, "Pending deletions", "Topic, Partition, Change, Value, Due", pending)
}

func noteRows(v *request, notes []kctlmsg.MirrorNote) (rows [][]any) {
	for _, text := range noteTexts(v, notes) {
		rows = append(rows, []any{text})
	}
	return rows
}

// noteTexts leaves out the notes about topics and groups that the user may not describe.
func noteTexts(v *request, notes []kctlmsg.MirrorNote) (texts []string) {
	for _, n := range notes {
		if (n.Topic == "" || v.seesTopic(n.Topic)) && (n.Group == "" || v.may(acl.Describe, acl.Group, n.Group)) {
			texts = append(texts, n.Text)
		}
	}
	return texts
}
