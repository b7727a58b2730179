package console

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/mirrorops"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func mirrorTabs(v *request, name, current string) {
	v.Title = name
	if v.mayAlterCluster() {
		query := "?mirror=" + url.QueryEscape(name)
		v.Tab, v.Tabs = current, []page.Link{
			mirrorLink("Status", name), link("Pause", "/mirrors/pause"+query), link("Resume", "/mirrors/resume"+query),
		}
	}
}

// mirrorChange is the page that pauses a mirror, or the one that resumes it.
type mirrorChange struct {
	action kctlmsg.MirrorAction
	state  metadata.MirrorState // the state of the mirror's topics after the change
	tab    string
	// These phrases describe the change. Their subject is the mirror.
	will, already, done string
	details             []string
}

func pausePage(v *request) error {
	return mirrorChange{
		action: kctlmsg.MirrorActionPause, state: metadata.MirrorStatePaused, tab: "Pause",
		will: "will stop copying", already: "is already paused", done: "is paused",
		details: []string{
			"The mirror topics remain read-only, and fall behind the source cluster until you resume the mirror.",
			"Records that the source cluster deletes while the mirror is paused will never be copied.",
		},
	}.show(v)
}

func resumePage(v *request) error {
	return mirrorChange{
		action: kctlmsg.MirrorActionResume, state: metadata.MirrorStateMirroring, tab: "Resume",
		will: "will resume copying", already: "has nothing to resume", done: "was resumed",
		details: []string{
			"Matching topics that were created on the source cluster while the mirror was paused will also be copied.",
			"A mirror topic that you deleted from this cluster will be copied again.",
		},
	}.show(v)
}

func (c mirrorChange) show(v *request) error {
	name := v.param("mirror")
	if err := v.requireAlterCluster(); err != nil {
		return err
	}
	if name == "" {
		v.redirect = "/mirrors"
		return nil
	}
	if _, ok := metadata.MirrorsOf(v.Image()).Get(name); !ok {
		return httpErrorf(http.StatusNotFound, "Mirror %.200q does not exist.", name)
	}
	mirrorTabs(v, name, c.tab)
	q := kctlmsg.ChangeMirrorRequest{Name: name, Action: c.action, DryRun: true}
	plan, err := mirrorops.Client{Client: v.ops()}.ApplyAction(v.ctx, q)
	if err != nil {
		return toHTTPError(err)
	}
	if len(plan.Topics) == 0 && c.isApplied(v.Image(), name, nil) {
		v.SetHeadline(page.ToneInfo, fmt.Sprintf("Mirror %s %s.", name, c.already), noteTexts(v, plan.Notes)...)
		return nil
	}
	v.Command = fmt.Sprintf("kctl mirror %s %s", c.action, humanize.ShellQuote(name))
	v.SetHeadline(page.ToneInfo, fmt.Sprintf("Mirror %s %s %s.", name, c.will, humanize.Count(len(plan.Topics), "topic")),
		slices.Concat(c.details, noteTexts(v, plan.Notes))...)
	if c.action == kctlmsg.MirrorActionResume {
		showPendingDeletions(v, mirrorops.Client{Client: v.ops()}.WarnOfPendingDeletions(v.ctx, name))
	}
	var rows [][]any
	for _, topic := range plan.Topics {
		if v.seesTopic(topic) {
			rows = append(rows, []any{topicLink(topic)})
		}
	}
	tableIfAny(v, "Topics", "Topic", rows)
	v.addPlannedAction(page.Form{Title: c.tab + " mirror"}, fmt.Sprint(plan.Topics), func() (ops.Change, error) {
		return c.change(v, q), nil
	})
	return nil
}

func (c mirrorChange) change(v *request, q kctlmsg.ChangeMirrorRequest) ops.Change {
	v.redirect = mirrorLink(q.Name, q.Name).Href
	v.setSuccessMessage("Mirror %s %s.", q.Name, c.done)
	var changed kctlmsg.ChangeMirrorResponse
	ch := mirrorops.Client{Client: v.ops()}.ActionChange(q, &changed)
	ch.Confirm = func(ctx context.Context) error {
		if notes := noteTexts(v, changed.Notes); len(notes) > 0 { // such as an unresponsive source cluster
			v.ops().Warn("%s", strings.Join(notes, "; "))
		}
		err := v.ops().WaitForMetadata(ctx)
		// The console reads the metadata that the replicas have applied, which trails the metadata log.
		for err == nil && !c.isApplied(v.Image(), q.Name, changed.Topics) {
			if !timeutil.Sleep(ctx.Done(), 10*time.Millisecond) {
				return errors.New("the new state of the mirror does not appear in this broker's metadata")
			}
		}
		return err
	}
	return ch
}

// isApplied reports whether a mirror and the given topics are in the state that the change sets. It
// reads the metadata, because the status of a mirror with a failed partition does not show whether
// it is paused.
func (c mirrorChange) isApplied(im *metadata.Image, name string, topics []string) bool {
	m, ok := metadata.MirrorsOf(im).Get(name)
	if !ok || (m.State == metadata.MirrorStatePaused) != (c.state == metadata.MirrorStatePaused) {
		return false
	}
	return !slices.ContainsFunc(topics, func(topic string) bool {
		t, ok := m.Topic(topic)
		return !ok || t.State != c.state
	})
}
