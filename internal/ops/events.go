package ops

import (
	"cmp"
	"context"
	"time"

	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// Events reads the cluster's event history from any broker that keeps one. A zero until means no
// limit. Each page has its own timeout, so ctx needs none.
func (c Client) Events(ctx context.Context, since, until time.Time) (kctlmsg.EventPage, error) {
	limited, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	b, err := c.BrokerSupporting(limited, kctlmsg.ListEvents.Key(), &operr.Error{
		Kind: operr.KindPrecondition, Text: "these brokers do not record an event history",
		Advice: "only Karst records one; check that -b does not specify an Apache Kafka cluster",
	})
	if err != nil {
		return kctlmsg.EventPage{}, err
	}
	return ReadEvents(since, until, 0, func(q kctlmsg.EventQuery) (kctlmsg.EventPage, error) {
		ctx, cancel := context.WithTimeout(ctx, kctlmsg.WorkerTimeout)
		defer cancel()
		page, err := kctlmsg.ListEvents.Call(ctx, b, q)
		return page, cmp.Or(err, page.Err())
	})
}

// ReadEvents reads and joins the pages of a history, the newest first. If it stops because it has
// read maxPages, the result has a Next; 0 is no limit.
func ReadEvents(since, until time.Time, maxPages int, read func(kctlmsg.EventQuery) (kctlmsg.EventPage, error),
) (kctlmsg.EventPage, error) {
	q := kctlmsg.EventQuery{Since: since}
	if !until.IsZero() {
		q.Before = &kctlmsg.EventCursor{Time: until}
	}
	var pages []kctlmsg.EventPage
	for {
		page, err := read(q)
		if err != nil {
			return kctlmsg.EventPage{}, err
		}
		pages, q.Before = append(pages, page), page.Next
		if page.Next == nil || len(pages) == maxPages {
			all := kctlmsg.MergeEvents(pages...)
			all.Next = page.Next
			return all, nil
		}
	}
}

// bundleEvents returns the event history without the identity of those who made changes. It is
// redacted as for a user who has only Describe permissions, and so contains no settings, users or
// ACLs.
func (c Client) bundleEvents(ctx context.Context) (*kctlmsg.EventPage, error) {
	all, err := c.Events(ctx, time.Time{}, time.Time{})
	if err != nil {
		return nil, err
	}
	onlyDescribes := func(op acl.Operation, _ acl.ResourceType, _ string) acl.Decision {
		return acl.Decision{Allowed: op == acl.Describe}
	}
	all.Events = health.RedactEvents(all.Events, onlyDescribes)
	for i := range all.Events {
		all.Events[i].User, all.Events[i].Address, all.Events[i].ClientID = "", "", ""
		e := &all.Events[i]
		f := health.RedactClientDetails(health.Finding{ID: e.Name, Subject: e.Subject, Evidence: e.Text, Fix: e.Fix})
		e.Subject, e.Text, e.Fix = f.Subject, f.Evidence, f.Fix
	}
	return &all, nil
}
