package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/ops/partitionops"
)

// OpsClient returns the client for package ops, whose operations kctl shares with the console.
func (l *Client) OpsClient() ops.Client { return l.Client }

// Run is cmdline.RunChange for this cluster.
func (l *Client) Run(c *cli.Context, ch ops.Change) (status string, err error) {
	return cmdline.RunChange(l.Session, c, l.Client, ch)
}

// MatchingTopics is Topics, reduced to the names that match the value of --regex.
func (l *Client) MatchingTopics(ctx context.Context, names []string, regex string,
	internal bool,
) ([]kmsg.MetadataResponseTopic, error) {
	re, err := regexp.Compile(regex)
	if err != nil {
		return nil, exit.Usagef("--regex: %s", err)
	}
	topics, err := l.Topics(ctx, names, internal)
	return slices.DeleteFunc(topics, func(t kmsg.MetadataResponseTopic) bool { return !re.MatchString(*t.Topic) }), err
}

// CollectClusterStatus collects the cluster's status from its brokers. On failure, the error
// includes an exit status and advice.
func CollectClusterStatus(ctx context.Context, l *Client) (health.Cluster, error) {
	sn, err := l.OpsClient().SurveyCluster(ctx)
	noResponse, ok := errors.AsType[*ops.NoResponseError](err)
	if !ok {
		return sn, err
	}
	sn.Split = l.split // also known for Apache Kafka brokers
	if i := slices.IndexFunc(noResponse.Causes, exit.IsDenied); i >= 0 {
		return sn, noResponse.Causes[i]
	}
	err = errors.Join(noResponse.Causes...)
	return sn, &exit.Error{
		Status: exit.Timeout, Text: "no broker returned the cluster status", Err: err,
		Advice: cmp.Or(l.SecurityAdvice(err), "check that a Karst broker is running at that address; `kctl check "+
			"health` checks the broker on this machine"),
	}
}

// PrintObjectStoreStatus prints a one-line status of tiering and backups, if the cluster has an
// object store.
func (l *Client) PrintObjectStoreStatus(s *health.Snapshot) {
	if line := s.Archive.Summary(s.Taken); line != "" {
		l.Session.Info("%s", line)
	}
}

// RequireBrokers fails with the status NotFound if one of the ids names no broker. A dead broker
// exists as long as it is registered.
func (l *Client) RequireBrokers(ctx context.Context, ids ...int32) error {
	live, err := l.Brokers(ctx)
	if ids = partitionops.ExcludeBrokers(ids, live); err != nil || len(ids) == 0 {
		return err
	}
	sn, _ := l.BestEffort().SurveyCluster(ctx) // Apache Kafka shows only its live brokers
	if i := slices.IndexFunc(ids, func(id int32) bool { return !sn.IsRegistered(id) }); i >= 0 {
		return UnknownBrokerError(ids[i])
	}
	return nil
}

// UnknownBrokerError is the error for an id that names no broker.
func UnknownBrokerError(id int32) error {
	return &exit.Error{
		Status: exit.NotFound, Text: fmt.Sprintf("the cluster has no broker %d", id),
		Advice: "run `kctl cluster members` to list the brokers",
	}
}
