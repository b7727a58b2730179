package console

import (
	"cmp"
	"net/http"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/archiveops"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func topicsTabs(v *request, tab string) {
	v.Tab, v.Tabs = tab, []page.Link{
		link("Application", "/topics"), link("Internal", "/topics?internal=1"), link("Deleted", "/topics/deleted"),
	}
}

// deletedTopicsPage lists the deleted topics, or shows the one whose id is in the URL.
func deletedTopicsPage(v *request) error {
	topicsTabs(v, "Deleted")
	v.Command = "kctl topic list --deleted"
	cluster, err := archiveops.Open(v.ops())
	if err != nil {
		return err
	}
	defer cluster.Close()
	id := v.param("topic")
	list, err := cluster.ListDeletedTopics(v.ctx, strings.Fields(id)...)
	if err != nil {
		return err
	}
	if len(list.Unresponsive) > 0 {
		v.MarkIncomplete("The list may be incomplete: " + strings.Join(list.Unresponsive, "; "))
	}
	var rows [][]any
	for _, t := range list.Topics {
		state := badge(page.ToneGood, "complete")
		if t.Incomplete > 0 {
			state = badge(page.ToneWarn, "incomplete")
		}
		rows = append(rows, []any{
			link(t.Name, "/topics/deleted?topic="+t.ID), t.ID, t.Partitions, page.Bytes(t.Bytes),
			time.UnixMilli(t.DeletedMs), time.UnixMilli(t.ExpiresMs), state,
		})
	}
	v.AddTable("Deleted topics", "Topic, ID, Partitions, Size, Deleted, Expires, State", rows).Empty = "No deleted " +
		"topics are retained."
	switch {
	case id == "" && len(rows) > 0:
		v.AddNote(page.ToneInfo, "Select a topic to restore it. A topic expires early if a disk is filling up.")
	case id != "" && len(rows) != 1:
		return httpErrorf(http.StatusNotFound, "No broker retains a deleted topic with the id %q.", id)
	case id != "":
		undeleteForm(v, cluster, list.Topics[0])
	}
	return nil
}

func undeleteForm(v *request, cluster *archiveops.Client, t kctlmsg.DeletedTopic) {
	v.addAction(page.Form{
		Title: "Restore topic", Expanded: true,
		Help: "Restores the records, the settings and the committed offsets of groups. Clients can use the topic " +
			"when all records have been copied.",
		Fields: []page.Field{
			{Name: "as", Label: "Name (--as)", Hint: t.Name},
			{Name: "partial", Label: "Restore what is left if data is missing (--partial)", Type: "checkbox"},
		},
	}, func() (ops.Change, error) {
		job := archiveops.UndeleteJob{
			Topic: t.TopicRef, As: v.input("as"), Partial: v.input("partial") != "", Progress: func(archiveops.Progress) {},
		}
		ch, err := job.Change(v.ctx, cluster)
		for _, n := range job.Plan.Notes {
			v.AddNote(page.ToneWarn, strings.TrimSuffix(n.Text, "."))
		}
		name := cmp.Or(job.As, t.Name)
		v.redirect = urlByName("/topic", name)
		v.setSuccessMessage("The restore of %s has started.", name)
		ch.Confirm = ch.Confirm.Then(ops.ProgressStep(func() { v.setSuccessMessage("Topic %s was restored.", name) }))
		return ch, err
	})
}
