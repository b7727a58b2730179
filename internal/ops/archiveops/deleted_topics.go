package archiveops

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// ErrUndeleteUnsupported means that the brokers are Apache Kafka, or of the previous release.
var ErrUndeleteUnsupported error = &operr.Error{
	Kind: operr.KindPrecondition, Text: "these brokers do not retain deleted topics, which requires Karst 0.9.0 or later",
	Advice: "if the topic was backed up, use `kctl backup restore --topic`",
}

// askAnyBroker sends a request about deleted topics.
func askAnyBroker[Q any, A response](ctx context.Context, c *Client, m kctlmsg.Method[Q, A], q Q) (a A, _ error) {
	b, err := c.BrokerSupporting(ctx, m.Key(), ErrUndeleteUnsupported)
	if err == nil {
		a, err = m.Call(ctx, b, q)
	}
	return a, cmp.Or(err, rejectionError(a.AsFailure()))
}

// ListDeletedTopics returns the deleted topics that have one of the given names or ids, or all of
// them.
func (c *Client) ListDeletedTopics(ctx context.Context, wanted ...string) (kctlmsg.DeletedTopics, error) {
	ctx, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()
	return askAnyBroker(ctx, c, kctlmsg.ListDeletedTopics, kctlmsg.ListDeletedTopicsRequest{Topics: wanted})
}

// DeletedTopicRetention returns how long the brokers retain a deleted topic. It returns 0 after an
// error, and for brokers that retain nothing.
func DeletedTopicRetention(ctx context.Context, c ops.Client) time.Duration {
	ctx, cancel := context.WithTimeout(ctx, ops.ResponseTimeout)
	defer cancel()
	a, _ := askAnyBroker(ctx, &Client{Client: c}, kctlmsg.ListDeletedTopics, kctlmsg.ListDeletedTopicsRequest{GraceOnly: true})
	return time.Duration(a.GraceMs) * time.Millisecond
}

// MatchDeletedTopics returns the deleted topics with a name, or else the one with that id.
func MatchDeletedTopics(list kctlmsg.DeletedTopics, nameOrID string) []kctlmsg.DeletedTopic {
	named := slices.DeleteFunc(slices.Clone(list.Topics), func(t kctlmsg.DeletedTopic) bool { return t.Name != nameOrID })
	if len(named) > 0 {
		return named
	}
	return slices.DeleteFunc(slices.Clone(list.Topics), func(t kctlmsg.DeletedTopic) bool { return t.ID != nameOrID })
}

// FindDeletedTopic returns the one deleted topic with a name or id. It does not guess among
// several: the newest is often one that a producer created after the deletion by mistake.
func (c *Client) FindDeletedTopic(ctx context.Context, nameOrID string) (kctlmsg.DeletedTopic, error) {
	list, err := c.ListDeletedTopics(ctx, nameOrID)
	found := MatchDeletedTopics(list, nameOrID)
	switch {
	case err != nil:
		return kctlmsg.DeletedTopic{}, err
	case len(found) == 0:
		return kctlmsg.DeletedTopic{}, notRetained(nameOrID, list)
	case len(found) == 1:
		return found[0], nil
	}
	text := fmt.Sprintf("%d deleted topics have the name %s:", len(found), nameOrID)
	for _, t := range found {
		text += fmt.Sprintf("\n  %s: %s, %s, deleted at %s",
			t.ID, humanize.Count(t.Partitions, "partition"), humanize.Size(t.Bytes), humanize.Timestamp(t.DeletedMs))
	}
	return kctlmsg.DeletedTopic{}, &operr.Error{
		Kind: operr.KindConflict, Text: text, Advice: "specify the id instead of the name",
	}
}

func notRetained(name string, list kctlmsg.DeletedTopics) error {
	err := &operr.Error{
		Kind: operr.KindNotFound,
		Text: fmt.Sprintf("there is no deleted topic %s that you are authorized to describe; a deleted topic is not "+
			"retained if it was empty, after it has been restored or purged, after karst.delete.grace, or if a disk "+
			"was filling up", name),
		Advice: "`kctl topic list --deleted` lists the retained topics. If the topic was backed up, use `kctl backup " +
			"restore --topic NAME`",
	}
	if len(list.Unresponsive) > 0 {
		err.Text += ". It may be on a broker that is unavailable: " + strings.Join(list.Unresponsive, "; ")
	}
	return err
}

// PurgeDeletedTopics erases deleted topics, and fails unless every broker has done so.
func (c *Client) PurgeDeletedTopics(ctx context.Context, topics []kctlmsg.TopicRef, dryRun bool) error {
	a, err := askAnyBroker(ctx, c, kctlmsg.PurgeDeletedTopics, kctlmsg.PurgeRequest{Topics: topics, DryRun: dryRun})
	if err != nil || len(a.Unresponsive) == 0 {
		return err
	}
	return &operr.Error{
		Kind: operr.KindPrecondition,
		Text: "the deleted records may still be on some brokers: " + strings.Join(a.Unresponsive, "; "),
		Advice: "run `kctl topic delete --purge` again when those brokers are available; otherwise they erase the " +
			"records when karst.delete.grace has elapsed",
	}
}

// UndeleteJob holds the parameters and the plan for restoring a deleted topic.
type UndeleteJob struct {
	Topic    kctlmsg.TopicRef
	As       string
	Partial  bool
	Progress func(Progress)

	Plan kctlmsg.RestorePlan
}

// Change plans the restore. It is confirmed when clients can use the topic on every broker.
func (u *UndeleteJob) Change(ctx context.Context, c *Client) (ops.Change, error) {
	q := kctlmsg.UndeleteRequest{ID: rand.Text(), Topic: u.Topic, As: u.As, Partial: u.Partial}
	start := func(ctx context.Context, dryRun bool) error {
		for q.DryRun = dryRun; ; {
			a, err := call(ctx, c, kctlmsg.UndeleteTopic, q)
			u.Plan = a.RestorePlan
			if err != nil || !a.InProgress() {
				return err
			}
			u.Progress(Progress{Step: a.Waiting, Left: -1})
		}
	}
	status := func(ctx context.Context) (*kctlmsg.RestoreStatus, error) {
		q := kctlmsg.UndeleteRequest{ID: u.Plan.ID, Topic: u.Topic, As: u.As, Status: true}
		a, err := call(ctx, c, kctlmsg.UndeleteTopic, q)
		return a.Status, err
	}
	ch := ops.Change{
		Apply: func(ctx context.Context) error { return start(ctx, false) },
		Confirm: func(ctx context.Context) error {
			if _, err := c.follow(ctx, u.Plan.ID, status, u.Progress); err != nil {
				return err
			}
			return c.WaitForRestoredTopics(ctx, u.Plan)
		},
		Running: ops.RunningUntilConfirmed, NoTimeout: true,
	}
	err := start(ctx, true)
	if operr.IsUnsupported(err) {
		return ch, &operr.Error{
			Kind: operr.KindPrecondition, Text: "the controller runs an older release, which cannot restore a deleted topic",
			Advice: "upgrade all brokers, and then repeat the command",
		}
	}
	if len(u.Plan.NewReaders) > 0 && !u.Plan.Resumed {
		ch.Losses, ch.ApprovalWord, ch.Explicit = ops.KnownLosses(exposureWarning(u.Topic.Name, u.As, u.Plan.NewReaders)), u.As, true
	}
	return ch, err
}
