package console

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/ops/partitionops"
)

// noteBalance adds a note about what the automatic balancer is doing, or that a rebalance would
// help.
func noteBalance(v *request) {
	for _, b := range v.view.Brokers {
		if b.ID != v.view.Controller || b.Node == nil || len(v.view.Brokers) < 2 {
			continue
		}
		ctx, cancel := context.WithTimeout(v.ctx, adviceTimeout)
		balance, _ := ops.ControllerBalanceStatus(ctx, v.ops(), b.ID) // optional; the doctor page reports a failure
		cancel()
		if note := health.DescribeBalanceStatus(balance); note != "" {
			v.AddNote(page.ToneInfo, note)
		}
	}
}

// adviceTimeout limits the wait for the advice to rebalance, so that the reassignments page loads
// quickly.
const adviceTimeout = 500 * time.Millisecond

// reassignmentTabs links the two pages about reassignments.
func reassignmentTabs(v *request, current string) {
	v.Tab, v.Tabs = current, []page.Link{link("Running", "/moves"), link("Rebalance", "/moves/rebalance")}
}

// setRebalanceHeadline sets the page's headline to a summary of the plan. An empty plan is a
// warning while a broker does not respond, because the plan ignores that broker's replicas.
func setRebalanceHeadline(v *request, moves int, description string) {
	switch {
	case moves > 0:
		v.SetHeadline(page.ToneInfo, description+".")
	case len(v.view.Unreported) > 0:
		v.SetHeadline(page.ToneWarn, "No moves are planned. Some brokers are not responding and were not considered.")
	default:
		v.SetHeadline(page.ToneGood, "Nothing to move.")
	}
}

func describeRebalance(v *request, plan partitionops.ReassignmentPlan, throttle int64) string {
	text := partitionops.DescribePlan(plan.RebalancePlan, plan.EffectiveThrottle(v.ctx, v.ops(), throttle))
	if len(plan.DirMoves) > 0 {
		text += "; " + partitionops.DescribeDirMoves(plan.DirMoves) + ", without the throttle"
	}
	return text
}

// rebalancePage shows the plan of `kctl partition rebalance`, and starts it.
func rebalancePage(v *request) error {
	v.Live, v.Command = false, "kctl partition rebalance"
	reassignmentTabs(v, "Rebalance")
	rate := cmp.Or(v.param("throttle"), exampleThrottle)
	throttle, err := partitionops.ParseThrottle(rate)
	if err != nil {
		return toHTTPError(err)
	}
	plan, err := partitionops.PlanRebalance(v.ctx, v.ops())
	if err != nil {
		return toHTTPError(err)
	}
	var brokers, moves, dirs [][]any
	for _, b := range plan.Brokers {
		brokers = append(brokers, []any{
			page.ID(b.Broker), b.Before.Replicas, b.After.Replicas, b.Before.Leaders, b.After.Leaders,
			page.Bytes(b.Before.Bytes), page.Bytes(b.After.Bytes), page.Bytes(b.In),
		})
	}
	for _, m := range plan.Reassignments {
		moves = append(moves, []any{topicLink(m.Topic), page.ID(m.Partition), m.From, m.To})
	}
	for _, m := range plan.DirMoves {
		dirs = append(dirs, []any{topicLink(m.Topic), page.ID(m.Partition), page.ID(m.Broker), m.To})
	}
	setRebalanceHeadline(v, len(moves)+len(dirs), describeRebalance(v, plan, throttle))
	v.AddTable("Brokers", "Broker, Replicas, Replicas after, Leaders, Leaders after, Bytes, Bytes after, Fetches", brokers)
	v.AddTable("Planned moves", "Topic, Partition, From, To", moves).Empty = "No partition would change."
	if len(dirs) > 0 {
		v.AddTable("Moves between disks", "Topic, Partition, Broker, To", dirs)
	}
	if len(moves)+len(dirs) == 0 && v.input("do") == "" {
		return nil
	}
	v.addAction(page.Form{
		Title: "Start rebalance", Primary: true, Help: "The throttle is removed when the reassignments finish. Without " +
			"a throttle, they run at full speed.",
		Fields: []page.Field{
			{Name: "throttle", Label: "Throttle per broker", Value: rate},
			{Name: "copies", Type: "hidden", Value: fmt.Sprint(plan.Bytes)},
		},
	}, func() (ops.Change, error) { return startRebalance(v, plan) })
	return nil
}

// startRebalance starts a plan that was computed for this request. Logs grow, so the plan may
// differ a little from the one that the user saw, but it is rejected if it would copy much more
// data.
func startRebalance(v *request, plan partitionops.ReassignmentPlan) (ch ops.Change, _ error) {
	throttle, badThrottle := partitionops.ParseThrottle(v.input("throttle"))
	seen, err := requiredNumber[int64]("copies", v.input("copies"))
	if err := cmp.Or(badThrottle, err); err != nil {
		return ch, err
	}
	if plan.Bytes-seen > max(seen/5, 1<<20) {
		return ch, httpErrorf(http.StatusConflict, "The plan has changed because the cluster has changed. Review the "+
			"updated plan, then start again.")
	}
	v.setSuccessMessage("Started: %s.", describeRebalance(v, plan, throttle))
	v.redirect = "/moves"
	ch = plan.Change(v.ops(), throttle, nil)
	ch.Confirm = nil // that page shows the progress
	return ch, nil
}
