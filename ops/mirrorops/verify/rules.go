package verify

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/tasks"
	"github.com/karstlog/karst/mirror"
	"github.com/karstlog/karst/ops"
	"github.com/karstlog/karst/ops/fault"
	"github.com/karstlog/karst/ops/mirrorops/rawlog"
	"github.com/karstlog/karst/protocol/private"
	"github.com/karstlog/karst/security/quota"
)

// This file reads the source's settings, ACLs and quotas. A local broker compares them, because
// only the brokers know which rules the mirror has created, and what it leaves out.

var errOldBrokers error = &fault.Error{
	Kind: fault.Precondition, Text: "the brokers here run an earlier release, which cannot tell",
}

// compareAtBroker returns a local broker's findings about a part of the source.
func (j Job) compareAtBroker(ctx context.Context, q private.CompareRequest) (found []finding, _ error) {
	q.Name = j.Mirror.Name
	var answer private.Comparison
	err := rawlog.Retry(ctx, j.Local, func(ctx context.Context) error {
		b, err := j.Local.BrokerWith(ctx, private.CompareMirrorKey, errOldBrokers)
		if err != nil {
			return err
		}
		if answer, err = private.CompareMirror.Call(ctx, b, q); err != nil {
			return err
		}
		return fault.Kafka(answer.Code, &answer.Reason)
	})
	for _, f := range answer.Findings {
		found = append(found, finding{f, f.Topic + " " + f.Text})
	}
	return found, fault.About("the copy", err)
}

func (j Job) lookAtTopicSettings(ctx context.Context) ([]finding, error) {
	var names []string
	for _, t := range j.Mirror.Topics {
		if !t.Deleted {
			names = append(names, t.Name)
		}
	}
	if len(names) == 0 {
		return nil, errNothingToCompare
	}
	var q private.CompareRequest
	var unread []finding
	for i, read := range j.sourceSettings(ctx, names, kmsg.ConfigResourceTypeTopic) {
		if read.err != nil {
			f := failure("the settings of topic "+names[i], read.err)
			f.Topic = names[i]
			unread = append(unread, f)
		} else {
			q.Topics = append(q.Topics, private.SourceSettings{Name: names[i], Settings: read.values})
		}
	}
	found, err := j.compareAtBroker(ctx, q)
	return append(found, unread...), err
}

// settingsRead are the settings in force of a topic or group at the source.
type settingsRead struct {
	values map[string]private.SourceSetting
	err    error
}

func (j Job) sourceSettings(ctx context.Context, names []string, kind kmsg.ConfigResourceType) []settingsRead {
	read := make([]settingsRead, len(names))
	tasks.Each(2*workers, len(names), func(i int) {
		resource := ops.Resource{Kind: kind, Name: names[i]}
		rows, err := rawlog.Settings(ctx, j.Source, resource)
		read[i] = settingsRead{map[string]private.SourceSetting{}, fault.About("the source", err)}
		for name, row := range rows {
			if row.Value != nil {
				read[i].values[name] = private.SourceSetting{Value: *row.Value, Own: row.Source == resource.Source()}
			}
		}
	})
	return read
}

func (j Job) lookAtACLs(ctx context.Context) ([]finding, error) {
	if j.Mirror.Settings[mirror.ACLsExclude] == ".*" {
		return nil, errNothingToCompare
	}
	var acls ops.ACLs
	err := rawlog.Retry(ctx, j.Source, func(ctx context.Context) (err error) {
		acls, err = j.Source.ACLs(ctx)
		return err
	})
	switch {
	case errors.Is(err, kerr.SecurityDisabled):
		return nil, errNothingToCompare
	case fault.IsDenied(err):
		return []finding{lacksPermission("the ACLs", "Describe on the cluster")}, nil
	case err != nil:
		return nil, fault.About("the source", err)
	}
	q := private.CompareRequest{ACLsKnown: true}
	for _, b := range acls.Sorted() {
		q.Rules = append(q.Rules, mirror.RequestRule(metadata.ACL(b)))
	}
	if mirror.NarrowsAccess(j.Mirror.Settings) {
		groups, err := j.sourceGroups(ctx, nil)
		if err != nil {
			return nil, err
		}
		topics := j.topicsByName()
		maps.DeleteFunc(groups, func(_ string, g sourceGroup) bool { return !g.reads(topics) })
		q.Readers = slices.Sorted(maps.Keys(groups))
	}
	return j.compareRules(ctx, q)
}

func (j Job) lookAtQuotas(ctx context.Context) ([]finding, error) {
	var quotas []ops.Quota
	err := rawlog.Retry(ctx, j.Source, func(ctx context.Context) (err error) {
		quotas, err = j.Source.Quotas(ctx, nil)
		return err
	})
	switch {
	case fault.IsDenied(err):
		return []finding{lacksPermission("the quotas", "DescribeConfigs on the cluster")}, nil
	case err != nil:
		return nil, fault.About("the source", err)
	}
	q := private.CompareRequest{QuotasKnown: true}
	var skipped []finding
	for _, limits := range quotas {
		var parts []quota.Part
		for kind, name := range limits.Entity {
			parts = append(parts, quota.Part{Type: kind, Name: name})
		}
		entity, err := quota.NewEntity(parts)
		if err != nil {
			note := private.FindingIntended.Finding("the quotas of %.200q cannot be copied: %s", quota.Describe(parts), err)
			skipped = append(skipped, finding{MirrorFinding: note})
			continue
		}
		for _, key := range slices.Sorted(maps.Keys(limits.Values)) {
			limit := metadata.Quota{Entity: entity, Key: key, Value: limits.Values[key]}
			q.Rules = append(q.Rules, mirror.RequestRule(limit))
		}
	}
	found, err := j.compareRules(ctx, q)
	return append(found, skipped...), err
}

func lacksPermission(what, permission string) finding {
	return finding{private.FindingUnknown.Finding("not compared: %s; the login lacks %s at the source",
		what, permission), what}
}

// compareRules compares the ACLs or quotas of q, and gives the broker the source's origins for
// that.
func (j Job) compareRules(ctx context.Context, q private.CompareRequest) (_ []finding, err error) {
	if q.Origins, err = j.sourceOrigins(ctx); err != nil {
		return nil, err
	}
	return j.compareAtBroker(ctx, q)
}

var errNoOrigins error = &fault.Error{Kind: fault.Precondition, Text: "the source keeps no origins"}

// sourceOrigins asks the source what it has copied from this cluster. It returns nil if the source
// cannot or may not tell.
func (j Job) sourceOrigins(ctx context.Context) (origins *private.Origins, err error) {
	source := j.Source // Karst offers its own requests only to a client with this name
	if source.Kafka, err = source.Derive(kgo.MaxVersions(nil), kgo.SoftwareNameAndVersion("kctl", "1")); err != nil {
		return nil, err
	}
	defer source.Kafka.Close()
	err = rawlog.Retry(ctx, source, func(ctx context.Context) error {
		b, err := source.BrokerWith(ctx, private.MirrorOriginsKey, errNoOrigins)
		if err != nil {
			return err
		}
		here, err := j.Local.Admin.BrokerMetadata(ctx)
		if err != nil {
			return err
		}
		answer, err := private.MirrorOrigins.Call(ctx, b, private.OriginsRequest{ClusterID: here.Cluster})
		if err != nil {
			return err
		}
		origins = &answer
		return fault.Kafka(answer.Code, &answer.Reason)
	})
	if errors.Is(err, errNoOrigins) || fault.IsDenied(err) {
		return nil, nil
	}
	return origins, fault.About("ask the source what it has copied from here", err)
}
