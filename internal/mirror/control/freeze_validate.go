package control

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// validateFreeze has the source validate the freeze of some topics, and the change that lifts it,
// without applying either. A preview, a dry run and a cutover all do this, so that a rejection is
// discovered before the clients are stopped. After an error, the outcome for the remaining topics
// is unknown.
func (s *source) validateFreeze(ctx context.Context, topics []mirror.SourceTopic) (mirror.FreezeRejections, error) {
	ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()
	rejections := mirror.FreezeRejections{}
	for _, t := range topics {
		if t.AlterConfigsDenied { // the source would log the request as an authorization failure
			rejections[t.Name] = mirror.NeedsAlterConfigs
		} else if t.Problem == needsDescribeConfigs {
			rejections[t.Name] = t.Problem
		}
	}
	limits := freezeLimits(topics)
	for _, lifts := range []bool{false, true} {
		limits = slices.DeleteFunc(limits, func(l sizeLimit) bool { return rejections[l.topic.Name] != "" })
		for i := 0; lifts && i < len(limits); i++ {
			limits[i].value = limits[i].topic.SizeLimitOverride()
		}
		more, err := s.setMaxMessageBytes(ctx, limits, true)
		maps.Copy(rejections, more)
		if err != nil {
			return rejections, fmt.Errorf("cannot determine whether the source can be frozen: %w", err)
		}
	}
	return rejections, nil
}

// previewFreeze validates the freeze for a new mirror, and returns a note about a missing
// permission, or a warning.
func (s *source) previewFreeze(ctx context.Context, m *metadata.Mirror, topics []mirror.SourceTopic,
) (missing, warnings []kctlmsg.MirrorNote) {
	const when = "for `kctl mirror cutover --freeze`, "
	topics = slices.DeleteFunc(slices.Clone(topics), func(t mirror.SourceTopic) bool { return len(t.Epochs) == 0 })
	switch r, err := s.validateFreeze(ctx, topics); {
	case len(r) > 0 && r[r.FirstTopic()] == mirror.NeedsAlterConfigs:
		text := when + mirror.NeedsAlterConfigs + " on " + r.DescribeTopics() + " in the source cluster"
		missing = append(missing, kctlmsg.MirrorNote{Topic: r.FirstTopic(), Text: text})
	case len(r) > 0:
		warnings = append(warnings, warningf(when+"%s", r.Explain(m, topicNames(topics))))
	case err != nil:
		warnings = append(warnings, warningf("`kctl mirror cutover --freeze` may fail: %v", err))
	}
	return missing, warnings
}

// checkFreeze rejects a cutover whose freeze fails validation. It uses the source's topic list,
// because a dry run has not added the newest topics to m. A source that is only slow results in a
// note.
func (s *source) checkFreeze(ctx context.Context, m *metadata.Mirror, patterns []string, found sourceListing,
) ([]kctlmsg.MirrorNote, error) {
	named, _ := mirror.NewFilter(patterns...) // mirror.SelectTopics has validated them
	topics := slices.DeleteFunc(slices.Clone(found.topics), func(t mirror.SourceTopic) bool {
		mt, known := m.Topic(t.Name)
		return !named.Match(t.Name) || m.State.MirroringEnded() || known && (!mt.State.IsFetching() || t.IsRecreationOf(mt))
	})
	switch r, err := s.validateFreeze(ctx, topics); {
	case len(r) > 0:
		return nil, rejected("%s", r.Explain(m, topicNames(topics)))
	case errors.Is(err, context.DeadlineExceeded), kerr.IsRetriable(err):
		return waitingNote(err.Error()), nil
	case err != nil: // some sources reject a request by closing the connection
		return nil, rejected("%v; try again, or stop the producers yourself and cut over without --freeze", err)
	}
	return nil, nil
}
