package control

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/mirror/sourcecluster"
)

// sizeLimit is the max.message.bytes to set on a topic of the source. The value "" removes the
// setting from the topic.
type sizeLimit struct {
	topic mirror.SourceTopic
	value string
}

// freezeLimits returns the max.message.bytes values that block writes, for the topics that the
// source does not yet show as blocked.
func freezeLimits(topics []mirror.SourceTopic) (limits []sizeLimit) {
	for _, t := range topics {
		if t.Settings[mirror.MaxMessageBytes].Value != mirror.FrozenMaxMessageBytes {
			limits = append(limits, sizeLimit{t, mirror.FrozenMaxMessageBytes})
		}
	}
	return limits
}

// unfreeze restores the max.message.bytes that topics had at the source before their freeze. It
// also does so for topics that do not appear frozen, because the freeze may not have reached the
// responding broker yet. It returns the topics that are no longer frozen, even if there is an
// error.
func (s *source) unfreeze(ctx context.Context, topics []*metadata.MirrorTopic) (unfrozen []*metadata.MirrorTopic, _ error) {
	if err := s.checkClusterID(sourcecluster.ClusterID(ctx, s.client)); err != nil {
		return nil, err
	}
	read, err := sourcecluster.Topics(ctx, s.client, mirror.TopicNames(topics))
	if err != nil {
		return nil, err
	}
	var limits []sizeLimit
	for _, mt := range topics {
		if t := read[mt.Name].Value(); read[mt.Name].IsPresent() && !t.IsRecreationOf(mt) {
			limits = append(limits, sizeLimit{t, mt.UnfreezeTo})
		}
	}
	rejections, err := s.setMaxMessageBytes(ctx, limits, false)
	if err != nil {
		return nil, err
	}
	shown := s.frozenTopics(ctx, slices.Collect(maps.Keys(rejections))) // it may have rejected the freeze too
	for _, mt := range topics {
		switch frozen, known := shown[mt.Name]; {
		case read[mt.Name].Err() != nil:
			err = fmt.Errorf("topic %s may still be frozen on the source: %w", mt.Name, read[mt.Name].Err())
		case rejections[mt.Name] != "" && (frozen || !known):
			err = fmt.Errorf("cannot unfreeze the source: %s on topic %s", rejections[mt.Name], mt.Name)
		default:
			unfrozen = append(unfrozen, mt)
		}
	}
	return unfrozen, err
}

// frozenTopics returns whether the source shows each topic as frozen now. It leaves out the topics for
// which that is unknown.
func (s *source) frozenTopics(ctx context.Context, topics []string) map[string]bool {
	ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()
	if len(topics) == 0 || s.checkClusterID(sourcecluster.ClusterID(ctx, s.client)) != nil {
		return nil
	}
	// After an error, all are unknown.
	read, _ := sourcecluster.Settings(ctx, s.client, kmsg.ConfigResourceTypeTopic, topics, mirror.MaxMessageBytes)
	shown := map[string]bool{}
	for name, settings := range read {
		if settings.IsPresent() {
			shown[name] = settings.Value()[mirror.MaxMessageBytes].Value == mirror.FrozenMaxMessageBytes
		}
	}
	return shown
}

// unfrozenTopics returns the stopped topics that a cutover has frozen, and that accept writes again
// according to the source. A failback lifts a freeze, and so can an operator.
func (s *source) unfrozenTopics(ctx context.Context, m *metadata.Mirror) []*metadata.MirrorTopic {
	topics := slices.DeleteFunc(slices.Collect(m.Topics()), func(mt *metadata.MirrorTopic) bool {
		return !mt.Frozen || mt.State != metadata.MirrorStateStopped
	})
	shown := s.frozenTopics(ctx, mirror.TopicNames(topics))
	return slices.DeleteFunc(topics, func(mt *metadata.MirrorTopic) bool {
		frozen, known := shown[mt.Name]
		return frozen || !known
	})
}

// validationsPerRequest is the maximum number of topics in a validate-only request.
const validationsPerRequest = 500

// setMaxMessageBytes changes max.message.bytes at the source, and returns the topics for which the
// source rejects the change. An error means that another attempt may succeed. With validateOnly it
// changes nothing.
func (s *source) setMaxMessageBytes(ctx context.Context, limits []sizeLimit, validateOnly bool,
) (mirror.FreezeRejections, error) {
	if len(limits) == 0 {
		return nil, nil
	}
	versions, err := sourcecluster.ReadAPIVersions(ctx, s.client)
	if err != nil {
		return nil, err
	}
	rejections, set, size := mirror.FreezeRejections{}, s.replaceSettings, sourcecluster.TopicsPerRequest
	if versions.Supports(kmsg.IncrementalAlterConfigs) {
		set = s.alterSettings
	} else if !versions.Supports(kmsg.AlterConfigs) {
		for _, l := range limits {
			rejections[l.topic.Name] = "the source does not allow clients to alter settings"
		}
		return rejections, nil
	}
	if validateOnly {
		size = validationsPerRequest
	}
	for part := range slices.Chunk(limits, size) {
		if err = set(ctx, part, validateOnly, rejections); err != nil {
			err = fmt.Errorf("cannot change %s on the source: %w", mirror.MaxMessageBytes, err)
			break
		}
	}
	s.explainDenials(ctx, rejections)
	return rejections, err
}

// explainDenials replaces the advice to grant AlterConfigs if the source reports that the user
// already has that permission.
func (s *source) explainDenials(ctx context.Context, rejections mirror.FreezeRejections) {
	if len(rejections) == 0 {
		return
	}
	listed, _ := sourcecluster.ListTopics(ctx, s.client, true) // without it, the permission is the best guess
	for _, t := range listed.Topics {
		if t.AlterConfigsAllowed && rejections[t.Name] == mirror.NeedsAlterConfigs {
			rejections[t.Name] = "the source does not allow changing these settings, regardless of permissions"
		}
	}
}

func (s *source) alterSettings(ctx context.Context, limits []sizeLimit, validateOnly bool,
	rejections mirror.FreezeRejections,
) error {
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.ValidateOnly = validateOnly
	for _, l := range limits {
		c := kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: mirror.MaxMessageBytes, Value: &l.value}
		if l.value == "" {
			c.Op, c.Value = kmsg.IncrementalAlterConfigOpDelete, nil
		}
		req.Resources = append(req.Resources, kmsg.IncrementalAlterConfigsRequestResource{
			ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: l.topic.Name,
			Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{c},
		})
	}
	resp, err := req.RequestWith(ctx, s.client)
	if err != nil {
		return err
	}
	for _, r := range resp.Resources {
		err = cmp.Or(err, noteRejection(rejections, r.ResourceName, r.ErrorCode, r.ErrorMessage))
	}
	return err
}

// replaceSettings sets the limits on Kafka before 2.3, which does not support
// IncrementalAlterConfigs. AlterConfigs replaces all settings of a topic, so the other settings are
// read first and included in the request.
func (s *source) replaceSettings(ctx context.Context, limits []sizeLimit, validateOnly bool,
	rejections mirror.FreezeRejections,
) error {
	req := kmsg.NewPtrAlterConfigsRequest()
	req.ValidateOnly = validateOnly
	for _, l := range limits {
		read := []mirror.SourceTopic{{Name: l.topic.Name, Epochs: l.topic.Epochs}}
		if err := s.loadTopicSettings(ctx, read); err != nil {
			return err
		}
		settings := read[0].Settings
		if settings == nil {
			return fmt.Errorf("topic %s: %s", l.topic.Name, read[0].Problem)
		}
		settings[mirror.MaxMessageBytes] = mirror.SourceSetting{Value: l.value, Explicit: l.value != ""}
		r := kmsg.AlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: l.topic.Name}
		for name, setting := range settings {
			if setting.Explicit {
				r.Configs = append(r.Configs, kmsg.AlterConfigsRequestResourceConfig{Name: name, Value: &setting.Value})
			}
		}
		req.Resources = append(req.Resources, r)
	}
	resp, err := req.RequestWith(ctx, s.client)
	if err != nil {
		return err
	}
	for _, r := range resp.Resources {
		err = cmp.Or(err, noteRejection(rejections, r.ResourceName, r.ErrorCode, r.ErrorMessage))
	}
	return err
}

// noteRejection adds a topic's error to rejections, or returns the error if it is retriable.
func noteRejection(rejections mirror.FreezeRejections, topic string, code int16, message *string) error {
	switch err := kerr.TypedErrorForCode(code); {
	case err == nil:
	case err.Retriable:
		return fmt.Errorf("topic %s: %w", topic, err)
	case code == kerr.TopicAuthorizationFailed.Code:
		rejections[topic] = mirror.NeedsAlterConfigs
	default:
		rejections[topic] = fmt.Sprintf("the source returned %s (%.200q) when asked to change %s",
			err.Message, *cmp.Or(message, &err.Description), mirror.MaxMessageBytes)
	}
	return nil
}
