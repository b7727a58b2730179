package mirrorcmd

import (
	"context"
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/ops/mirrorops/rawlog"
	"github.com/karstlog/karst/internal/ops/mirrorops/verify"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// clusterPair holds a mirror's settings and the clients for its source and destination clusters,
// for commands that read both.
type clusterPair struct {
	rawlog.ClusterPair
	status      kctlmsg.Mirror // with only the topics of --topics
	settings    mirror.Settings
	topicFilter mirror.Filter // --topics
}

// withDestinationCluster connects to the destination cluster, loads the mirror and runs do. The
// source is not connected yet.
func withDestinationCluster[T any](do func(*ui.Session, *cli.Context, *clusterPair) ([]T, error),
) func(*ui.Session, *cli.Context) ([]T, error) {
	return func(s *ui.Session, c *cli.Context) ([]T, error) {
		name, local, closeClient, err := open(s, c)
		if err != nil {
			return nil, err
		}
		defer closeClient()
		b, report := &clusterPair{Local: local.Client}, s.ProgressPrinter()
		b.Progress = func(done, all int) {
			if done < all {
				report(fmt.Sprintf("%d of %d partitions are done", done, all))
			}
		}
		ctx, cancel := context.WithTimeout(c.Context, local.Timeout)
		defer cancel()
		if b.status, err = local.PollStatusUntil(ctx, name, func(kctlmsg.Mirror) (bool, error) { return true, nil }); err != nil {
			return nil, err
		}
		if b.settings, err = mirror.ParseSettings(b.status.Settings); err != nil {
			return nil, err
		}
		patterns, _ := topicPatterns(c) // open has checked them
		if err := requireTopics(b.status, patterns); err != nil {
			return nil, err
		}
		b.topicFilter, _ = mirror.NewFilter(patterns...) // open has checked them
		b.status.Topics = slices.DeleteFunc(b.status.Topics, func(t kctlmsg.MirrorTopic) bool {
			return !b.topicFilter.Match(t.Name)
		})
		if slices.ContainsFunc(b.status.Topics, func(t kctlmsg.MirrorTopic) bool { return t.Name == kctlmsg.HiddenName }) {
			return nil, &exit.Error{
				Status: exit.Denied, Text: "the mirror includes topics that you are not authorized to describe",
				Advice: "use --topics " +
					"to select only the topics that you can describe",
			}
		}
		return do(s, c, b)
	}
}

// requireTopics fails with the status NotFound if a valid pattern matches no topic of a mirror.
func requireTopics(m kctlmsg.Mirror, patterns []string) error {
	for _, p := range patterns {
		one, _ := mirror.NewFilter(p) // it is valid
		if !slices.ContainsFunc(m.Topics, func(t kctlmsg.MirrorTopic) bool { return one.Match(t.Name) }) {
			return &exit.Error{
				Status: exit.NotFound, Text: "mirror " + m.Name + " has no topic that matches " + p,
				Advice: "run " + humanize.Command("`kctl mirror status %s`", m.Name) + " to list its topics",
			}
		}
	}
	return nil
}

// selects reports whether the mirror's filters and --topics both include a topic.
func (b *clusterPair) selects(topic string) bool {
	return b.settings.SelectsTopic(topic) && b.topicFilter.Match(topic)
}

// comparison returns the job that compares the two clusters. The source must be connected.
func (b *clusterPair) comparison() verify.Job {
	return verify.Job{ClusterPair: b.ClusterPair, Mirror: b.status, Settings: b.settings, Selects: b.selects}
}

// connectSource connects to the source cluster, and checks that it is the cluster for which the
// mirror was created.
func (b *clusterPair) connectSource(s *ui.Session, c *cli.Context) (closeClient func(), err error) {
	if b.Source, closeClient, err = openSource(s, c, b.status.Settings); err != nil {
		return nil, err
	}
	if err := b.CheckSourceClusterID(c.Context, b.status); err != nil {
		closeClient()
		return nil, err
	}
	return closeClient, nil
}
