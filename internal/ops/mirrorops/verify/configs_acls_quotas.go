package verify

import (
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/mirror/sourcecluster"
	"github.com/karstlog/karst/internal/ops/mirrorops"
	"github.com/karstlog/karst/internal/ops/mirrorops/rawlog"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// This file reads the source's settings, ACLs and quotas. A local broker compares them, because
// only the brokers know which rules the mirror has created, and what it leaves out.

// compareAtBroker returns a local broker's findings about a part of the source.
func (j Job) compareAtBroker(ctx context.Context, q kctlmsg.CompareMirrorRequest) (found []finding, _ error) {
	resp, err := j.askBroker(ctx, q)
	for _, f := range resp.Findings {
		found = append(found, finding{f, f.Topic + " " + f.Text})
	}
	return found, err
}

func (j Job) askBroker(ctx context.Context, q kctlmsg.CompareMirrorRequest) (resp kctlmsg.CompareMirrorResponse, _ error) {
	q.Name = j.Mirror.Name
	err := rawlog.Retry(ctx, j.Local, func(ctx context.Context) error {
		b, err := j.Local.BrokerSupporting(ctx, kctlmsg.CompareMirrorKey, mirrorops.ErrUnsupported)
		if err != nil {
			return err
		}
		if resp, err = kctlmsg.CompareMirror.Call(ctx, b, q); err != nil {
			return err
		}
		return operr.FromCode(resp.Code, &resp.Reason)
	})
	return resp, operr.Wrap("the destination", err)
}

func (j Job) checkTopicSettings(ctx context.Context) ([]finding, error) {
	var names []string
	for _, t := range j.Mirror.Topics {
		if !t.Deleted {
			names = append(names, t.Name)
		}
	}
	if len(names) == 0 {
		return nil, errNothingToCompare
	}
	var q kctlmsg.CompareMirrorRequest
	var unread []finding
	for some := range slices.Chunk(names, sourcecluster.TopicsPerRequest) {
		var read map[string]mirror.Fact[sourcecluster.SettingValues]
		if err := j.askSource(ctx, func(ctx context.Context) (err error) {
			read, err = sourcecluster.Settings(ctx, j.Source.Kafka, kmsg.ConfigResourceTypeTopic, some)
			return err
		}); err != nil {
			return nil, err
		}
		for _, topic := range some {
			if err := read[topic].Err(); err != nil {
				f := failureFinding("the settings of topic "+topic, operr.Wrap("the source", err))
				f.Topic = topic
				unread = append(unread, f)
			} else {
				q.Topics = append(q.Topics, kctlmsg.SourceTopicSettings{Name: topic, Settings: read[topic].Value()})
			}
		}
	}
	found, err := j.compareAtBroker(ctx, q)
	return append(found, unread...), err
}

// askSource retries a read of the source while its error is retriable.
func (j Job) askSource(ctx context.Context, ask func(context.Context) error) error {
	return operr.Wrap("the source", rawlog.Retry(ctx, j.Source, ask))
}

func (j Job) checkACLs(ctx context.Context) ([]finding, error) {
	if j.Mirror.Settings[mirror.ACLsExclude] == ".*" {
		return nil, errNothingToCompare
	}
	var acls sourcecluster.SecurityRules
	err := j.askSource(ctx, func(ctx context.Context) error {
		acls = sourcecluster.ACLs(ctx, j.Source.Kafka)
		return acls.Err()
	})
	var groups sourcecluster.GroupQueryResult
	switch {
	case errors.Is(err, kerr.SecurityDisabled):
		return nil, errNothingToCompare
	case operr.IsDenied(err):
		return []finding{missingPermission("the ACLs", "Describe on the cluster")}, nil
	case err == nil && mirror.CopiesOnlyExclusiveACLs(j.Mirror.Settings):
		groups, err = j.sourceGroups(ctx, j.groupQuery())
	}
	if err != nil {
		return nil, err
	}
	return j.compareRules(ctx, kctlmsg.CompareMirrorRequest{ACLsKnown: true, Readers: groups.IDsWithOffsets()}, acls)
}

func (j Job) checkQuotas(ctx context.Context) ([]finding, error) {
	var quotas sourcecluster.SecurityRules
	var skipped []string
	err := j.askSource(ctx, func(ctx context.Context) error {
		quotas, skipped = sourcecluster.Quotas(ctx, j.Source.Kafka)
		return quotas.Err()
	})
	switch {
	case operr.IsDenied(err):
		return []finding{missingPermission("the quotas", "DescribeConfigs on the cluster")}, nil
	case err != nil:
		return nil, err
	}
	found, err := j.compareRules(ctx, kctlmsg.CompareMirrorRequest{QuotasKnown: true}, quotas)
	for _, text := range skipped {
		found = append(found, finding{MirrorFinding: kctlmsg.MirrorFindingIntended.NewFinding("%s", text)})
	}
	return found, err
}

func missingPermission(what, permission string) finding {
	return finding{kctlmsg.MirrorFindingUnknown.NewFinding("not compared: %s; the source user does not have %s",
		what, permission), what}
}

// compareRules adds the source's ACLs or quotas and its origins to q, and compares them.
func (j Job) compareRules(ctx context.Context, q kctlmsg.CompareMirrorRequest, rules sourcecluster.SecurityRules) ([]finding, error) {
	origins, err := j.sourceOrigins(ctx)
	if err != nil {
		return nil, err
	}
	if origins.Known {
		q.Origins = new(origins.Encode())
	}
	for _, r := range rules.Value() {
		q.Rules = append(q.Rules, mirror.EncodeRule(r))
	}
	return j.compareAtBroker(ctx, q)
}

// sourceOrigins asks the source what it has mirrored from the destination.
func (j Job) sourceOrigins(ctx context.Context) (origins mirror.Origins, _ error) {
	source, err := j.Source.Derive(kgo.MaxVersions(nil), kgo.SoftwareNameAndVersion("kctl", "1"))
	if err != nil {
		return origins, err
	}
	defer source.Close()
	var q kctlmsg.MirrorOriginsRequest
	for _, t := range j.Mirror.Topics {
		if j.Mirror.Restored && t.AdoptedAtMs != 0 {
			q.RestoredTopics = append(q.RestoredTopics, t.ID)
		}
	}
	err = rawlog.Retry(ctx, j.Source, func(ctx context.Context) (err error) {
		if q.ClusterID, err = sourcecluster.ClusterID(ctx, j.Local.Kafka); err == nil {
			origins, err = sourcecluster.ReadOrigins(ctx, source, q)
		}
		return err
	})
	return origins, err
}
