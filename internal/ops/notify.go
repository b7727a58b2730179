package ops

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// TestMessage is the outcome of one broker's test message to its webhook.
type TestMessage struct {
	Broker int32
	Result string // delivered, failed or unknown
	ID     string // empty if none is known to have been sent
	Reason string // why the delivery failed; empty on success
}

// TestWebhooks makes every registered broker send a test message to its webhook, since any of
// them may have to send the next real one. The brokers send one second apart, because some chat
// services accept only one message per second.
func (c Client) TestWebhooks(ctx context.Context) ([]TestMessage, error) {
	errUnsupported := errors.New("no broker in this cluster supports notifications, which require Karst")
	if _, err := c.BrokerSupporting(ctx, kctlmsg.SendTestNotificationKey, errUnsupported); err != nil {
		return nil, err
	}
	cluster, err := c.SurveyCluster(ctx)
	if err != nil {
		return nil, err
	}
	var sent []TestMessage
	posted := func(m TestMessage) bool { return m.ID != "" }
	for _, m := range cluster.RegisteredBrokers() {
		var message TestMessage
		switch {
		case !m.Responded:
			message = TestMessage{Broker: m.ID, Result: "unknown", Reason: "the broker did not respond"}
		case slices.ContainsFunc(sent, posted) && !timeutil.Sleep(ctx.Done(), time.Second):
			return nil, ctx.Err()
		default:
			if message, err = c.sendTestMessage(ctx, m.ID); operr.IsDenied(err) {
				return nil, err
			}
		}
		sent = append(sent, message)
	}
	return sent, nil
}

func (c Client) sendTestMessage(ctx context.Context, broker int32) (TestMessage, error) {
	ctx, cancel := context.WithTimeout(ctx, kctlmsg.SendTestNotificationTimeout+ResponseTimeout)
	defer cancel()
	a, err := kctlmsg.SendTestNotification.Call(ctx, c.Kafka.Broker(int(broker)), kctlmsg.EmptyRequest{})
	m := TestMessage{Broker: broker, Result: "delivered", ID: a.ID, Reason: a.Reason}
	if err != nil {
		m.Result, m.Reason = "unknown", operr.Text(err)
	} else if a.Err() != nil {
		m.Result = "failed"
	}
	return m, err
}

// AcceptFindingsChange adds entries to the list of accepted findings, or with undo removes them.
// The broker edits the list, so that concurrent changes do not overwrite each other's entries.
// During a rolling upgrade, the request must go to a broker that knows the setting.
func (c Client) AcceptFindingsChange(entries []string, undo bool) Change {
	a := ConfigAlteration{
		Resource: ConfigResource{Kind: kmsg.ConfigResourceTypeBroker}, Key: config.AcceptedFindingsKey,
		To: new(strings.Join(entries, ",")), Op: kmsg.IncrementalAlterConfigOpAppend,
	}
	if undo {
		a.Op = kmsg.IncrementalAlterConfigOpSubtract
	}
	isDone := func(n kctlmsg.Node) bool {
		return !slices.ContainsFunc(health.AcceptedEntryDigests(entries), func(d string) bool {
			return slices.Contains(n.Accepted, d) == undo
		})
	}
	send := func(ctx context.Context, dry bool) error {
		n, err := c.brokerForAcceptedFindings(ctx)
		if err != nil {
			return err
		}
		if undo && isDone(n) {
			c.Warn("the finding is not in the list of accepted findings; `kctl config get broker default` shows the "+
				"current value of %s", a.Key)
		}
		req := kmsg.IncrementalAlterConfigsRequest{ValidateOnly: dry}
		req.Resources = append(req.Resources, AlterConfigsResource(a.Resource, []ConfigAlteration{a}))
		responses, err := alterConfigsInChunks(ctx, c.Kafka.Broker(int(n.ID)), req)
		return operr.Join(err, operr.ForEachJoinErrors(responses, func(r kmsg.IncrementalAlterConfigsResponseResource) error {
			return operr.FromCode(r.ErrorCode, r.ErrorMessage)
		}))
	}
	return ChangeWithDryRun(send, func(ctx context.Context) error {
		return c.WaitOnAllBrokers(ctx, "the new setting", func(ctx context.Context, _ int32, b *kgo.Broker) (bool, error) {
			n, err := kctlmsg.DescribeNode.Call(ctx, b, kctlmsg.EmptyRequest{})
			return err == nil && isDone(n), err
		})
	})
}

// UnmatchedAcceptedFindings returns those of the entries for a finding id that match no current
// finding, which suggests a mistyped subject. It returns none if the findings cannot be determined.
func (c Client) UnmatchedAcceptedFindings(ctx context.Context, id string, entries []string) []string {
	checks := health.ChecksForAcceptedID(id)
	if len(checks) == 0 { // only `kctl doctor` runs this check
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, ResponseTimeout)
	defer cancel()
	c = c.BestEffort()
	cluster, err := c.SurveyCluster(ctx)
	if err != nil {
		return nil
	}
	s, err := c.GatherHealthSnapshot(ctx, cluster, checks)
	if err != nil {
		return nil
	}
	c.GatherRecheckSnapshot(ctx, s, checks)
	found := health.RunChecks(s, checks)
	return slices.DeleteFunc(slices.Clone(entries), func(entry string) bool {
		return slices.ContainsFunc(found, func(f health.Finding) bool {
			return f.ID == health.FindingIDNotChecked || slices.Contains(f.AcceptingEntries(), entry)
		})
	})
}

// brokerForAcceptedFindings returns a broker that has reported the accepted findings, preferably
// the controller.
func (c Client) brokerForAcceptedFindings(ctx context.Context) (found kctlmsg.Node, _ error) {
	cluster, err := c.SurveyCluster(ctx)
	if err != nil {
		return found, err
	}
	for _, m := range cluster.RegisteredBrokers() {
		if m.Responded && (found.Accepted == nil || m.ID == cluster.Controller) {
			found = m.Node
		}
	}
	if found.Accepted == nil {
		return found, errors.New("no broker has reported the accepted findings")
	}
	return found, nil
}
