package ops

import (
	"context"
	"errors"
	"slices"

	"github.com/karstlog/karst/internal/tasks"
	"github.com/karstlog/karst/ops/fault"
	"github.com/karstlog/karst/protocol/private"
)

// TestMessage is what became of one broker's test message.
type TestMessage struct {
	Broker int32
	Result string // delivered, failed or unknown
	ID     string // empty if none is known to have been sent
	Reason string // empty if it was delivered
}

// SendTestMessages makes every registered broker send a test message to its webhook, since any of
// them may have to send the next real one.
func (c Client) SendTestMessages(ctx context.Context) ([]TestMessage, error) {
	lacking := errors.New("no broker of this cluster sends notifications: that needs Karst 0.6.0 or later")
	if _, err := c.BrokerWith(ctx, private.NotifyTestKey, lacking); err != nil {
		return nil, err
	}
	cluster, err := c.Survey(ctx)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, private.NotifyTestTimeout+ResponseTimeout)
	defer cancel()
	members := cluster.Members()
	sent, errs := make([]TestMessage, len(members)), make([]error, len(members))
	tasks.Each(len(members), len(members), func(i int) {
		switch m := members[i]; {
		case !m.Responded:
			sent[i] = TestMessage{Broker: m.ID, Result: "unknown", Reason: "the broker does not answer"}
		case m.Node.Notify == nil:
			sent[i] = TestMessage{Broker: m.ID, Result: "failed", Reason: "the broker runs an earlier release"}
		default:
			sent[i], errs[i] = c.sendTestMessage(ctx, m.ID)
		}
	})
	if i := slices.IndexFunc(errs, fault.IsDenied); i >= 0 {
		return nil, errs[i]
	}
	return sent, nil
}

func (c Client) sendTestMessage(ctx context.Context, broker int32) (TestMessage, error) {
	a, err := private.NotifyTest.Call(ctx, c.Kafka.Broker(int(broker)), private.Empty{})
	m := TestMessage{Broker: broker, Result: "delivered", ID: a.ID, Reason: a.Reason}
	if err != nil {
		m.Result, m.Reason = "unknown", fault.Text(err)
	} else if a.Err() != nil {
		m.Result = "failed"
	}
	return m, err
}
