package ops

import (
	"cmp"
	"context"

	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// QueryArchive queries brokers concurrently for their part of the tiering and backup status. It
// returns a health.MissingInput for each broker that does not respond.
func (c Client) QueryArchive(ctx context.Context, ids []int32, q kctlmsg.DescribeArchiveRequest,
) (reports health.ArchiveReports, gaps []health.MissingInput) {
	responses, errs := queryEach(ctx, ids, func(ctx context.Context, id int32) (kctlmsg.ArchiveStatus, error) {
		a, err := kctlmsg.DescribeArchive.Call(ctx, c.RequestorFor(c.Kafka.Broker(int(id))), q)
		return a, cmp.Or(err, a.Err())
	})
	for i, id := range ids {
		if errs[i] != nil {
			gaps = append(gaps, DataGapFromError("the object store of "+health.FindingSubjectForBroker(id), errs[i]))
		} else {
			reports = append(reports, responses[i])
		}
	}
	return reports, gaps
}

// QueryClusterArchive is QueryArchive for the brokers that responded to a SurveyCluster. It sends
// requests only if some broker has an object store or reports a restore.
func (c Client) QueryClusterArchive(ctx context.Context, cluster health.Cluster) (health.ArchiveReports, []health.MissingInput) {
	if !cluster.HasArchive() {
		return nil, nil
	}
	var ids []int32
	for _, m := range cluster.RegisteredBrokers() {
		if m.Responded {
			ids = append(ids, m.ID)
		}
	}
	return c.QueryArchive(ctx, ids, kctlmsg.DescribeArchiveRequest{})
}
