package ops

import (
	"cmp"
	"context"
	"time"

	"github.com/karstlog/karst/ops/fault"
	"github.com/karstlog/karst/ops/health"
	"github.com/karstlog/karst/protocol/private"
	"github.com/karstlog/karst/security/acl"
)

// Events reads the cluster's history from any broker that keeps one. A zero until is no limit. Each
// page has its own timeout, so ctx needs none.
func (c Client) Events(ctx context.Context, since, until time.Time) (private.Events, error) {
	limited, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	b, err := c.BrokerSupporting(limited, private.ListEvents.Key(), &fault.Error{
		Kind: fault.Precondition, Text: "these brokers do not record an event history",
		Advice: "only Karst records one; check that -b does not specify an Apache Kafka cluster",
	})
	if err != nil {
		return private.Events{}, err
	}
	return ReadEvents(since, until, 0, func(q private.EventQuery) (private.Events, error) {
		ctx, cancel := context.WithTimeout(ctx, private.Timeout)
		defer cancel()
		page, err := private.ListEvents.Call(ctx, b, q)
		return page, cmp.Or(err, page.Err())
	})
}

// ReadEvents reads and joins the pages of a history, the newest first. If it stops because it has
// read maxPages, the result has a Next; 0 is no limit.
func ReadEvents(since, until time.Time, maxPages int, read func(private.EventQuery) (private.Events, error),
) (private.Events, error) {
	q := private.EventQuery{Since: since}
	if !until.IsZero() {
		q.Before = &private.EventCursor{Time: until}
	}
	var pages []private.Events
	for {
		page, err := read(q)
		if err != nil {
			return private.Events{}, err
		}
		pages, q.Before = append(pages, page), page.Next
		if page.Next == nil || len(pages) == maxPages {
			all := private.MergeEvents(pages...)
			all.Next = page.Next
			return all, nil
		}
	}
}

// bundleEvents returns the history without who has ordered a change. It is that of a reader who
// may see no settings, and so no users or ACLs either.
func (c Client) bundleEvents(ctx context.Context) (*private.Events, error) {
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
		f := health.WithoutUsers(health.Finding{ID: e.Name, Subject: e.Subject, Evidence: e.Text, Fix: e.Fix})
		e.Subject, e.Text, e.Fix = f.Subject, f.Evidence, f.Fix
	}
	return &all, nil
}
