// Package mirrorops creates, describes and changes mirrors, and waits for cutovers and failovers.
// The brokers mirror the data and hold all state, so an interrupted operation can be run again.
//
// The subpackages verify and failback run in kctl instead, so that they see both clusters as any
// client does.
package mirrorops

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// ErrUnsupported means that the brokers are Apache Kafka.
var ErrUnsupported error = &operr.Error{
	Kind: operr.KindPrecondition, Text: "the brokers of this cluster do not support mirrors",
	Advice: "-b must specify the destination Karst cluster, not the source",
}

// Client accesses the destination cluster of a mirror.
type Client struct{ ops.Client }

// Describe returns the status of all mirrors, or of the one that q names.
func (c Client) Describe(ctx context.Context, q kctlmsg.DescribeMirrorsRequest) (kctlmsg.DescribeMirrorsResponse, error) {
	resp, err := ops.RetryIfBrokerUnreachable(ctx, c.Client, func() (kctlmsg.DescribeMirrorsResponse, error) {
		b, err := c.BrokerSupporting(ctx, kctlmsg.DescribeMirrorsKey, ErrUnsupported)
		if err != nil {
			return kctlmsg.DescribeMirrorsResponse{}, err
		}
		return kctlmsg.DescribeMirrors.Call(ctx, b, q)
	})
	if err == nil {
		err = rejectionError(resp.Failure)
	}
	return resp, err
}

// Status returns the status of one mirror. It lists all partitions, or only those with an error.
func (c Client) Status(ctx context.Context, name string, partitions bool) (kctlmsg.Mirror, error) {
	return c.status(ctx, kctlmsg.DescribeMirrorsRequest{Name: name, Partitions: partitions})
}

func (c Client) status(ctx context.Context, q kctlmsg.DescribeMirrorsRequest) (kctlmsg.Mirror, error) {
	all, err := c.Describe(ctx, q)
	if err != nil {
		return kctlmsg.Mirror{}, err
	}
	i := slices.IndexFunc(all.Mirrors, func(m kctlmsg.Mirror) bool { return m.Name == q.Name })
	if i < 0 {
		return kctlmsg.Mirror{}, &operr.Error{
			Kind: operr.KindNotFound, Text: "mirror " + q.Name + " does not exist", Advice: listAdvice,
		}
	}
	return all.Mirrors[i], nil
}

// Create creates a mirror, or in a dry run returns only its plan. If the brokers reject the
// request, it returns the known part of the plan along with the error.
func (c Client) Create(ctx context.Context, q kctlmsg.CreateMirrorRequest) (kctlmsg.MirrorPlan, error) {
	plan, err := callWithFullTimeout(ctx, c, kctlmsg.CreateMirror, kctlmsg.CreateMirrorKey, q)
	if err == nil {
		err = rejectionError(plan.Failure)
	}
	return plan, err
}

// WaitForTopics waits until every broker shows the topics of a plan with their leaders.
func (c Client) WaitForTopics(ctx context.Context, plan kctlmsg.MirrorPlan) error {
	var names []string
	for _, t := range plan.Topics {
		if t.RejectReason == "" {
			names = append(names, t.Name)
		}
	}
	return c.WaitForLeaders(ctx, names)
}

// ActionChange returns q as a change, which stores the brokers' response in changed.
func (c Client) ActionChange(q kctlmsg.ChangeMirrorRequest, changed *kctlmsg.ChangeMirrorResponse) ops.Change {
	ch := ops.ChangeWithDryRun(func(ctx context.Context, dry bool) (err error) {
		if q.Action == kctlmsg.MirrorActionResume {
			c.WarnOfPendingDeletions(ctx, q.Name)
		}
		q.DryRun = dry
		*changed, err = c.ApplyAction(ctx, q)
		return err
	}, c.WaitForMetadata)
	ch.ApprovalWord = q.Name
	return ch
}

// WarnOfPendingDeletions warns of the deletions that a paused mirror would apply once it is
// resumed, which may be why it was paused. It returns the mirror's status.
func (c Client) WarnOfPendingDeletions(ctx context.Context, name string) kctlmsg.Mirror {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout/2)
	defer cancel()
	m, err := c.Status(ctx, name, false)
	if err != nil && ctx.Err() != nil { // the resume itself reports other errors
		c.Warn("cannot determine whether resuming the mirror will delete records: %s", operr.Text(err))
	}
	if slices.ContainsFunc(m.Topics, func(t kctlmsg.MirrorTopic) bool { return len(t.Pending) > 0 }) {
		c.Warn("the source has deleted records, or has new topic settings that delete records. The resumed mirror " +
			"will apply those changes to this cluster once karst.mirror.delete.delay.ms has elapsed. If a setting " +
			"was changed by mistake, revert it on the source")
	}
	return m
}

// ApplyAction sends one action. Every action is idempotent, so it is sent again if a broker is
// lost.
func (c Client) ApplyAction(ctx context.Context, q kctlmsg.ChangeMirrorRequest) (kctlmsg.ChangeMirrorResponse, error) {
	changed, err := ops.RetryIfBrokerUnreachable(ctx, c.Client, func() (kctlmsg.ChangeMirrorResponse, error) {
		return callWithFullTimeout(ctx, c, kctlmsg.ChangeMirror, kctlmsg.ChangeMirrorKey, q)
	})
	if err == nil {
		err = rejectionError(changed.Failure)
	}
	return changed, err
}

// callWithFullTimeout gives a request the whole timeout, since the broker may have to wait for the
// source.
func callWithFullTimeout[Q, A any](ctx context.Context, c Client, m kctlmsg.Method[Q, A], key int16, q Q,
) (a A, err error) {
	const longest = 15 * time.Minute // the longest timeout that franz-go accepts
	if c.Kafka, err = c.Derive(kgo.RequestTimeoutOverhead(min(max(c.Timeout, time.Second), longest))); err != nil {
		return a, err
	}
	defer c.Kafka.Close()
	b, err := c.BrokerSupporting(ctx, key, ErrUnsupported)
	if err != nil {
		return a, err
	}
	return m.Call(ctx, b, q)
}

const listAdvice = "run `kctl mirror list` to see the mirrors"

// rejectionError turns a broker's failure into an error. The Kafka error code only decides the
// error's kind: the code's name and the usual advice would refer to topics or to this cluster,
// although the failure is about the mirror or its source.
func rejectionError(f kctlmsg.Failure) error {
	if f.Err() == nil {
		return nil
	}
	err := &operr.Error{Text: f.Reason}
	switch code := kerr.ErrorForCode(f.Code); {
	case operr.IsDenied(code):
		return operr.FromCode(f.Code, &f.Reason)
	case isAny(code, kerr.ResourceNotFound, kerr.UnknownTopicOrPartition):
		err.Kind, err.Advice = operr.KindNotFound, listAdvice
	case isAny(code, kerr.DuplicateResource, kerr.TopicAlreadyExists):
		err.Kind = operr.KindConflict
	case isAny(code, kerr.InvalidConfig, kerr.InvalidRequest):
		err.Kind = operr.KindInvalid
	case kerr.IsRetriable(code):
		err.Kind = operr.KindTimeout
	default:
		err.Kind = operr.KindPrecondition
	}
	return err
}

func isAny(err error, codes ...error) bool {
	return slices.ContainsFunc(codes, func(code error) bool { return errors.Is(err, code) })
}
