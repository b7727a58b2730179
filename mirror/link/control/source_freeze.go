package control

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/mirror"
	"github.com/karstlog/karst/mirror/link/remote"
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
		if t.Settings[mirror.MaxMessageBytes].Value != mirror.FrozenBytes {
			limits = append(limits, sizeLimit{t, mirror.FrozenBytes})
		}
	}
	return limits
}

// thaw restores the max.message.bytes that topics had at the source before their freeze. It also
// does so for topics that do not look frozen, because the freeze may not yet have reached the
// broker that answered.
func (s *source) thaw(ctx context.Context, m *metadata.Mirror, topics []*metadata.MirrorTopic) error {
	if err := s.checkAnswer(remote.ClusterID(ctx, s.client)); err != nil {
		return err
	}
	read, err := remote.Topics(ctx, s.client, mirror.Names(topics))
	if err != nil {
		return err
	}
	var limits []sizeLimit
	for _, mt := range topics {
		if t := read[mt.Name].Value(); read[mt.Name].IsPresent() && !t.Replaces(mt) {
			limits = append(limits, sizeLimit{t, mt.ThawTo})
		} else if unknown := read[mt.Name].Err(); unknown != nil {
			err = fmt.Errorf("topic %s may still be frozen at the source: %w", mt.Name, unknown)
		}
	}
	return cmp.Or(s.setMaxMessageBytes(ctx, limits, false), err)
}

// liftedFreezes returns the stopped topics that a cut-over has frozen, and that the source shows as
// taking writes again. A return lifts a freeze, and so can an operator.
func (s *source) liftedFreezes(ctx context.Context, m *metadata.Mirror) []*metadata.MirrorTopic {
	frozen := slices.DeleteFunc(slices.Collect(m.Topics()), func(mt *metadata.MirrorTopic) bool {
		return !mt.Frozen || mt.State != metadata.MirrorStopped
	})
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	if len(frozen) == 0 || s.checkAnswer(remote.ClusterID(ctx, s.client)) != nil {
		return nil
	}
	// After an error, all are unknown.
	read, _ := remote.Settings(ctx, s.client, kmsg.ConfigResourceTypeTopic, mirror.Names(frozen),
		mirror.MaxMessageBytes)
	return slices.DeleteFunc(frozen, func(mt *metadata.MirrorTopic) bool {
		return !read[mt.Name].IsPresent() || read[mt.Name].Value()[mirror.MaxMessageBytes].Value == mirror.FrozenBytes
	})
}

// setMaxMessageBytes changes max.message.bytes at the source. With validateOnly it changes nothing,
// and only finds out whether the change would be allowed.
func (s *source) setMaxMessageBytes(ctx context.Context, limits []sizeLimit, validateOnly bool) error {
	if len(limits) == 0 {
		return nil
	}
	offered, err := remote.Offers(ctx, s.client)
	if err != nil {
		return err
	}
	set := s.replaceSettings
	if offered.Has(kmsg.IncrementalAlterConfigs) {
		set = s.alterSettings
	}
	for part := range slices.Chunk(limits, remote.TopicsPerRequest) {
		if err := set(ctx, part, validateOnly); err != nil {
			return fmt.Errorf("cannot change %s at the source: %w", mirror.MaxMessageBytes, err)
		}
	}
	return nil
}

func (s *source) alterSettings(ctx context.Context, limits []sizeLimit, validateOnly bool) error {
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
	for i := 0; err == nil && i < len(resp.Resources); i++ {
		err = alterError(resp.Resources[i].ResourceName, resp.Resources[i].ErrorCode)
	}
	return err
}

// replaceSettings sets the limits on Kafka before 2.3, which lacks IncrementalAlterConfigs.
// AlterConfigs replaces all settings of a topic, so the others are read first and sent along.
func (s *source) replaceSettings(ctx context.Context, limits []sizeLimit, validateOnly bool) error {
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
		settings[mirror.MaxMessageBytes] = mirror.SourceSetting{Value: l.value, Own: l.value != ""}
		r := kmsg.AlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: l.topic.Name}
		for name, setting := range settings {
			if setting.Own {
				r.Configs = append(r.Configs, kmsg.AlterConfigsRequestResourceConfig{Name: name, Value: &setting.Value})
			}
		}
		req.Resources = append(req.Resources, r)
	}
	resp, err := req.RequestWith(ctx, s.client)
	for i := 0; err == nil && i < len(resp.Resources); i++ {
		err = alterError(resp.Resources[i].ResourceName, resp.Resources[i].ErrorCode)
	}
	return err
}

type alterDeniedError struct{ topic string }

func (e *alterDeniedError) Error() string {
	return "the mirror's user needs AlterConfigs on the topic " + e.topic
}

func alterError(topic string, code int16) error {
	switch err := kerr.ErrorForCode(code); {
	case errors.Is(err, kerr.TopicAuthorizationFailed):
		return &alterDeniedError{topic}
	case err != nil:
		return fmt.Errorf("topic %s: %w", topic, err)
	}
	return nil
}
