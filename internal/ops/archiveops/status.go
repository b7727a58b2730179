package archiveops

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// ErrNoStore means that no broker has an object store.
var ErrNoStore error = &operr.Error{
	Kind: operr.KindPrecondition, Text: "this cluster has no object store",
	Advice: "start every broker with the same --store, such as s3://BUCKET/PREFIX or file:///DIR",
}

// electionWait is how long Status waits for a controller.
const electionWait = 5 * time.Second

// Status asks all live brokers for the status of tiering and backups. It retries for a while if the
// responses show a problem that may be transient. It warns of brokers that do not respond, whose
// values are unknown.
func (c *Client) Status(ctx context.Context) (health.ArchiveReports, error) {
	if _, err := call(ctx, c, kctlmsg.DescribeArchive, statusOnly); err != nil {
		return nil, err // one clear error for a missing permission or Apache Kafka
	}
	for began := time.Now(); ; {
		ids, err := c.Brokers(ctx)
		if err != nil {
			return nil, err
		}
		asked := time.Since(began)
		reports, gaps := c.QueryArchive(ctx, ids, kctlmsg.DescribeArchiveRequest{})
		if asked < gracePeriod(reports) && timeutil.Sleep(ctx.Done(), 2*timeutil.BaseInterval) {
			continue
		}
		for _, g := range gaps {
			c.Warn("no status available for %s: %s", g.What, g.Why)
		}
		return reports, nil
	}
}

// gracePeriod returns how long Status retries before it reports a missing controller or a finding.
// It is 0 if the responses show neither.
func gracePeriod(a health.ArchiveReports) time.Duration {
	if a.StoreURL() != "" && a.Backups() == nil {
		return electionWait
	}
	return (&health.Snapshot{Archive: a}).RecheckDelay(health.ArchiveChecks())
}

// statusOnly requests the status without the details of any topic: it names a topic that cannot
// exist, which keeps the response small.
var statusOnly = kctlmsg.DescribeArchiveRequest{Topic: kctlmsg.HiddenName}

// TopicStatus returns the archive status of one topic with its partitions. It is nil if the topic
// is not archived, or if no broker reports it.
func TopicStatus(ctx context.Context, c ops.Client, name string) *kctlmsg.ArchivedTopic {
	ids, _ := c.Brokers(ctx) // after an error, no broker is asked
	reports, _ := c.BestEffort().QueryArchive(ctx, ids, kctlmsg.DescribeArchiveRequest{Topic: name})
	if topics := reports.Topics(); len(topics) > 0 {
		return &topics[0]
	}
	return nil
}

// TieredBytes returns the size of each tiered topic in the object store, or an empty map if the
// cluster does not report it. It queries only one broker.
func TieredBytes(ctx context.Context, c ops.Client) map[string]int64 {
	bytes := map[string]int64{}
	for _, t := range archivedTopics(ctx, c) {
		if t.Tiered {
			bytes[t.Name] = t.ArchivedBytes
		}
	}
	return bytes
}

// RemainingArchiveNotes returns a note for each of the topics whose records would remain in the
// object store if it were deleted now.
func RemainingArchiveNotes(ctx context.Context, c ops.Client, topics ...string) (notes []string) {
	for _, t := range archivedTopics(ctx, c) {
		if t.ArchivedBytes > 0 && slices.Contains(topics, t.Name) {
			notes = append(notes, fmt.Sprintf("the uploaded records of %s remain in the object store until the last "+
				"backup that contains them expires; until then, you can restore them with `kctl backup restore "+
				"--topic %[1]s --partial`",
				humanize.ShellQuote(t.Name)))
		}
	}
	return notes
}

func archivedTopics(ctx context.Context, c ops.Client) []kctlmsg.ArchivedTopic {
	ctx, cancel := context.WithTimeout(ctx, ops.ResponseTimeout)
	defer cancel()
	b, err := c.BrokerSupporting(ctx, kctlmsg.DescribeArchiveKey, ErrUnsupported)
	if err != nil {
		return nil
	}
	report, _ := kctlmsg.DescribeArchive.Call(ctx, ops.BestEffortRequestor(b), kctlmsg.DescribeArchiveRequest{}) // empty after an error
	return report.Topics
}

// CheckStore makes every registered broker test its access to the object store. The result for an
// unreachable broker has a Failure, so that the check never passes because a broker was left out.
func (c *Client) CheckStore(ctx context.Context) ([]kctlmsg.ObjectStoreCheck, error) {
	if _, err := call(ctx, c, kctlmsg.DescribeArchive, statusOnly); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()
	cluster, err := kctlmsg.DescribeCluster.Call(ctx, c.last, kctlmsg.EmptyRequest{})
	if err != nil {
		return nil, err
	}
	checks, errs := make([]kctlmsg.ObjectStoreCheck, len(cluster.Brokers)), make([]error, len(cluster.Brokers))
	var asking sync.WaitGroup
	for i, b := range cluster.Brokers {
		asking.Go(func() { checks[i], errs[i] = c.checkBroker(ctx, b) })
	}
	asking.Wait()
	if i := slices.IndexFunc(errs, operr.IsDenied); i >= 0 {
		return nil, errs[i]
	}
	if !slices.ContainsFunc(checks, func(k kctlmsg.ObjectStoreCheck) bool { return k.Store != "" || k.Code == 0 }) {
		return nil, ErrNoStore
	}
	return checks, nil
}

func (c *Client) checkBroker(ctx context.Context, b kctlmsg.Broker) (check kctlmsg.ObjectStoreCheck, err error) {
	if b.State == "fenced" {
		check.Reason = "not checked: the broker is down"
	} else if check, err = kctlmsg.CheckObjectStore.Call(ctx, c.Kafka.Broker(int(b.ID)), kctlmsg.EmptyRequest{}); err != nil {
		check.Reason = "not checked: " + err.Error()
	}
	check.Broker = b.ID
	return check, err
}

// ClaimStore makes the cluster the owner of its object store.
func (c *Client) ClaimStore(ctx context.Context, q kctlmsg.ClaimStoreRequest) (kctlmsg.ClaimStoreResponse, error) {
	return call(ctx, c, kctlmsg.ClaimStore, q)
}

// ArchiveReason returns in words why a topic is in the object store: tiering, backup or both.
func ArchiveReason(t kctlmsg.ArchivedTopic) string {
	switch {
	case t.Tiered && t.Backup:
		return "tiered and backed up"
	case t.Tiered:
		return "tiered"
	}
	return "backed up"
}
