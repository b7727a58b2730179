package kafkaimport

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/inspect"
)

// Kafka's static settings are not stored in its log directories, so the import depends on the
// operator to supply them. The logs can contradict those settings: Kafka cannot have had a
// retention limit that would have deleted segments which still exist. Segments that have expired
// only since Kafka's last retention check are not evidence.

// retentionLimits are the limits that the logs could contradict. A negative value means no limit.
type retentionLimits struct{ ms, bytes int64 }

// contradictsRetention reports whether Kafka has kept records of a topic that these settings would
// have deleted, and adds a note if so.
func (p *Plan) contradictsRetention(t topic, had config.Layers) (bool, error) {
	policy, _ := had.TopicValue("cleanup.policy")
	if !strings.Contains(policy.Value, "delete") {
		return false, nil
	}
	settings := []string{"cleanup.policy=" + policy.Value}
	limit := func(name string) int64 {
		v, _ := had.TopicValue(name)
		settings = append(settings, name+"="+v.Value)
		n, err := strconv.ParseInt(v.Value, 10, 64)
		unverified := v.Source == config.SourceStatic || t.Compacted && policy.Source == config.SourceStatic
		if err != nil || !unverified {
			return -1
		}
		return n
	}
	limits := retentionLimits{ms: limit("retention.ms"), bytes: limit("retention.bytes")}
	if limits.ms < 0 && limits.bytes < 0 {
		return false, nil
	}
	lastCheck := p.o.Wall()
	if p.kafka.LastWritten > 0 {
		lastCheck = time.UnixMilli(p.kafka.LastWritten)
	}
	lastCheck = lastCheck.Add(-had.BrokerDuration("log.retention.check.interval.ms"))
	var records int64
	for _, part := range t.Partitions {
		name := files.TopicPartition{Topic: t.Name, Partition: part.Partition}.String()
		dir, _ := findInDirs(p.o.FS, p.o.Config.LogDirs, name)
		end, err := p.overdueEnd(dir, limits, lastCheck)
		if err != nil {
			return false, fmt.Errorf("failed to check the retention of %s: %w", name, err)
		}
		records += max(0, end-part.Start)
	}
	if records > 0 {
		p.note("the current settings would immediately delete %s of topic %s that Kafka retained, so retention is "+
			"disabled for this topic for now. Check that the log.retention.* settings match Kafka's, because they "+
			"also apply to the other topics. To delete the records, run `kctl topic alter %[2]s -c %s`",
			humanize.Count(int(records), "record"), humanize.ShellQuote(t.Name), strings.Join(settings, " -c "))
	}
	return records > 0, nil
}

// overdueEnd returns the offset below which a retention check at the given time would have deleted
// a log's segments.
func (p *Plan) overdueEnd(dir string, limits retentionLimits, check time.Time) (end int64, _ error) {
	segments, err := inspect.ListSegments(p.o.FS, dir)
	if err != nil {
		return 0, err
	}
	excess := int64(-1)
	if limits.bytes >= 0 {
		if excess, err = p.sizeAt(segments, check); err != nil {
			return 0, err
		}
		excess -= limits.bytes
	}
	for _, s := range segments {
		excess -= s.Bytes
		next, overdue := s.Closed()
		if overdue = overdue && excess >= 0; !overdue && limits.ms >= 0 {
			overdue, next, err = s.OlderThan(time.UnixMilli(check.UnixMilli()-limits.ms), p.o.Wall())
		}
		if !overdue || err != nil {
			break
		}
		end = next
	}
	return end, err
}

// sizeAt returns the size of a log at the time of a retention check. A busy log outgrows its limit
// between two checks, so the segments that were written to since then do not count, provided that
// Kafka has deleted any segment at all.
func (p *Plan) sizeAt(segments []inspect.SegmentFile, check time.Time) (bytes int64, err error) {
	counts := len(segments) > 0 && segments[0].Base == 0
	for _, s := range slices.Backward(segments) {
		if !counts {
			if counts, _, err = s.OlderThan(check, p.o.Wall()); err != nil {
				return 0, err
			}
		}
		if counts {
			bytes += s.Bytes
		}
	}
	return bytes, nil
}
