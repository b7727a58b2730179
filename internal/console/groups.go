package console

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/karstlog/karst/internal/clusterview"
	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/groupops"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/security/acl"
)

func stateBadge(state string) page.Badge {
	switch state {
	case "Stable", "alive":
		return badge(page.ToneGood, state)
	case "Empty", "Ongoing":
		return badge(page.ToneInfo, state)
	case "Dead", "fenced":
		return badge(page.ToneBad, state)
	}
	return badge(page.ToneWarn, state)
}

// withVisibleTopics returns a group without the topics that the user may not describe, and without
// the lag in those topics.
func (v *request) withVisibleTopics(g clusterview.Group) (_ clusterview.Group, whole bool) {
	hidden := func(t clusterview.TopicLag) bool { return !v.seesTopic(t.Topic) }
	if !slices.ContainsFunc(g.Topics, hidden) {
		return g, true
	}
	g.Topics, g.Lag, g.TimeLagMs = slices.DeleteFunc(slices.Clone(g.Topics), hidden), 0, 0
	for _, t := range g.Topics {
		g.Lag, g.TimeLagMs = g.Lag.Plus(t.Lag), g.TimeLagMs.Max(t.TimeLagMs)
	}
	return g, false
}

func noteMissingGroups(v *request) {
	if !v.view.GroupsComplete {
		v.MarkIncomplete("Some groups may be missing: a coordinator is loading or cannot be reached.")
	}
}

func groupsPage(v *request) error {
	noteMissingGroups(v)
	if v.view.UnmeasuredGroups > 0 {
		v.AddNote(page.ToneInfo, "Lag is missing for some groups, because the cluster has too many groups to measure. "+
			"The totals exclude those groups. Open a group to measure its lag.")
	}
	state := v.param("state")
	v.Tab, v.Tabs = cmp.Or(state, "All"), []page.Link{link("All", "/groups")}
	var rows [][]any
	states, partly := map[string]bool{}, map[string]bool{}
	for _, g := range v.view.Groups {
		if !v.may(acl.Describe, acl.Group, g.ID) {
			continue
		}
		states[g.State] = true
		if state == "" || state == g.State {
			g, whole := v.withVisibleTopics(g)
			partly[g.ID] = !whole
			why := health.DiagnoseGroup(v.visibleProgress(g))[0]
			var topics any = len(g.Topics)
			if g.Progress.LeftOut {
				topics = clusterview.UnknownCount
			}
			rows = append(rows, []any{
				groupLink(g.ID), stateBadge(g.State), g.Type, g.Members, topics, g.Lag, page.Millis(g.TimeLagMs),
				badge(sentenceTone(why), string(why.Reason)), why.Text,
			})
		}
	}
	for _, s := range slices.Sorted(maps.Keys(states)) {
		v.Tabs = append(v.Tabs, link(s, "/groups?state="+s))
	}
	t := v.AddTable("Groups", "Group, State, Type, Members, Topics, Lag, Time lag, Progress, Why", rows)
	t.HideColumns("Why")
	t.Empty = emptyGroupsText(v, "None.")
	if v.ExportFormat() != "" {
		return nil
	}
	var series []clusterview.Series
	for _, row := range t.Rows {
		series = append(series, clusterview.Series{Of: clusterview.SeriesLag, Name: row[0].(page.Link).Value.(string)})
	}
	_, trends := v.history(30*time.Minute, series...)
	t.Heads = append(t.Heads, page.ColumnHeader{Title: "Last 30 minutes"})
	for i, trend := range trends {
		if partly[series[i].Name] {
			trend = nil
		}
		t.Rows[i] = append(t.Rows[i], trend)
	}
	return nil
}

func groupTab(tab string, show func(*request, *clusterview.GroupDetail) error) func(*request) error {
	return func(v *request) error {
		id := v.idParam()
		if err := v.require(acl.Describe, acl.Group, id); err != nil {
			return err
		}
		g, err := v.Model.Group(v.ctx, id)
		if errors.Is(err, group.ErrNotFound) {
			return httpErrorf(http.StatusNotFound, "Group %q does not exist.", id)
		} else if err != nil {
			return err
		}
		v.Title, v.Tab, v.Tabs = id, tab, []page.Link{link("Overview", urlByID("/group", id)), link("Reset offsets", urlByID("/group/reset", id))}
		if v.maySkip(g.Group) {
			v.Tabs = append(v.Tabs, link(skipTab, urlByID("/group/skip", id)))
		}
		return show(v, g)
	}
}

func groupPage(v *request, detail *clusterview.GroupDetail) error {
	g, whole := v.withVisibleTopics(detail.Group)
	progress := v.visibleProgress(g)
	why := health.DiagnoseGroup(progress)
	setProgressHeadline(v, why)
	state := stateBadge(g.State)
	if why[0].Severity == health.Warning && state.Tone == page.ToneGood {
		state.Tone = page.ToneInfo // a stable group with a warning is not healthy
	}
	v.AddTile("State", page.ValueWithHint{Value: state, Hint: fmt.Sprintf("%s, coordinated by broker %d", g.Type, g.Coordinator)})
	v.AddTile("Members", g.Members)
	v.AddTile("Lag", toneIf(why[0].Severity == health.Warning, page.ToneWarn, g.Lag))
	v.AddTile("Time lag", page.Millis(g.TimeLagMs))
	rateTiles(v, progress)
	if v.ExportFormat() != "" {
		v.AddTile("Type", g.Type)
		v.AddTile("Coordinator", brokerLink(g.Coordinator))
	}
	if g.Type == groupops.TypeShare {
		shareGroupTiles(v, g, progress)
	}
	if whole {
		v.addCharts([]clusterview.Series{{Of: clusterview.SeriesLag, Name: g.ID}}, g.Lag)
	}
	offsetsTable(v, g, detail.MemberList)
	var members, rebalances [][]any
	for _, m := range detail.MemberList {
		var assigned []string
		for _, topic := range slices.Sorted(maps.Keys(m.Assignment)) {
			if v.seesTopic(topic) {
				assigned = append(assigned, fmt.Sprint(topic, " ", m.Assignment[topic]))
			}
		}
		members = append(members, []any{m.ID, m.InstanceID, m.ClientID, m.Host, assigned})
	}
	for _, r := range slices.Backward(detail.Rebalances) {
		if !whole {
			r.Reason = "" // it may contain topic names
		}
		rebalances = append(rebalances, []any{
			time.UnixMilli(r.Started), r.Generation, r.Cause, r.Reason, r.Members, page.Millis(r.Took.Milliseconds()),
		})
	}
	v.AddTable("Members", "Member, Instance, Client, Host, Assignment", members)
	v.AddTable("Rebalances", "Time, Generation, Cause, Reason, Members, Duration", rebalances)
	showFindingsAbout(v, health.SnapshotGroups, func(f health.Finding) bool { return f.Group == g.ID })
	deletion := page.Form{Title: "Delete group", Danger: true, Button: reviewButton, Help: "The group's committed offsets " +
		"will be deleted."}
	// A group has no id. Its last rebalance shows whether consumers have used it since the review.
	var lastUse int64
	for _, r := range detail.Rebalances {
		lastUse = r.Started
	}
	if g.Members == 0 { // otherwise the deletion fails with its own error
		v.Subject = digest(g.Type, lastUse)
	}
	v.addAction(deletion, func() (ops.Change, error) {
		if err := v.require(acl.Delete, acl.Group, g.ID); err != nil {
			return ops.Change{}, err
		}
		v.redirect = "/groups"
		v.setSuccessMessage("Group %s was deleted.", g.ID)
		ch := groupops.DeleteGroupsChange(v.ops(), []string{g.ID}, false, func(string, bool) {})
		ch.ApprovalWord = "delete" // not every id can be typed
		return ch, nil
	})
	return nil
}
