package doctor

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/protocol/private"
)

// logs fetches every broker's log failures. Apache Kafka does not support the request.
func (x *examination) logs() []private.Logs {
	if x.asked {
		return x.logIssues
	}
	x.asked = true
	for _, id := range x.responsive() {
		if a, err := private.DescribeLogs.Call(x.ctx, x.l.Kafka.Broker(int(id)), private.Empty{}); err == nil {
			x.logIssues = append(x.logIssues, a)
		}
	}
	return x.logIssues
}

// findingsOfKind makes a finding of each log with a kind of failure.
func (x *examination) findingsOfKind(kind string, describe func(l private.Log) finding) (out []finding) {
	for _, a := range x.logs() {
		for _, l := range a.Logs {
			if l.Kind != kind {
				continue
			}
			f := describe(l)
			f.subject = fmt.Sprintf("%s-%d on broker %d", l.Topic, l.Partition, a.Broker)
			out = append(out, f)
		}
	}
	return out
}

func checkUnopened(x *examination) []finding {
	return x.findingsOfKind(private.LogUnopened, func(l private.Log) finding {
		return finding{
			severity: "critical", evidence: l.Reason, fix: "remove the cause, then restart the broker; a full or stalled disk needs no restart",
		}
	})
}

func checkDamaged(x *examination) []finding {
	return x.findingsOfKind(private.LogDamaged, func(l private.Log) finding {
		f := finding{
			severity: "critical", evidence: l.Reason,
			fix: "it is the only copy: stop the broker, then `kctl storage verify` and `kctl storage repair`",
		}
		if l.To > l.From {
			f.evidence = fmt.Sprintf("offsets %d to %d: %s", l.From, l.To, l.Reason)
		}
		for _, t := range x.topics {
			for _, p := range t.Partitions {
				if output.OrEmpty(t.Topic) == l.Topic && p.Partition == l.Partition && len(p.Replicas) > 1 {
					f.fix = "nothing, as long as another replica is in sync: it is copied anew from there. Look at the disk"
				}
			}
		}
		return f
	})
}

func checkDiffers(x *examination) []finding {
	return x.findingsOfKind(private.LogDiffers, func(l private.Log) finding {
		return finding{
			severity: "critical", evidence: fmt.Sprintf("offsets %d to %d: %s", l.From, l.To, l.Reason),
			fix: fmt.Sprintf("read both: `kctl log dump` of each broker's files from offset %d on; then move the wrong replica away and back "+
				"with `kctl partition reassign %s`", l.From, l.Topic),
		}
	})
}

func checkAhead(x *examination) []finding {
	return x.findingsOfKind(private.LogAhead, func(l private.Log) finding {
		return finding{
			severity: "critical", evidence: fmt.Sprintf("offsets %d to %d: %s", l.From, l.To, l.Reason),
			fix: fmt.Sprintf("keep this replica's files. If the leader (`kctl partition list %s`) does not hand over by itself, stop "+
				"that broker at once", l.Topic),
		}
	})
}

// trimAdvice says how to get rid of a topic's old records. DeleteRecords is refused on internal and compacted topics.
func (x *examination) trimAdvice(topic string) string {
	switch {
	case slices.ContainsFunc(x.topics, func(t kmsg.MetadataResponseTopic) bool { return t.IsInternal && output.OrEmpty(t.Topic) == topic }):
		return "only compaction deletes records of an internal topic"
	case x.configs[topic]["cleanup.policy"] == "compact":
		return "to delete what is there, write tombstones or set cleanup.policy=compact,delete"
	}
	return "`kctl topic trim` deletes what is there"
}

func checkHeld(x *examination) (out []finding) {
	out = x.findingsOfKind(private.LogHeld, func(l private.Log) finding {
		f := finding{severity: "warning", evidence: fmt.Sprintf("%s from offset %d on stay: %s", units.FormatSize(l.Bytes), l.From, l.Reason)}
		if l.UntilMs > 0 {
			f.evidence += ", until " + time.UnixMilli(l.UntilMs).UTC().Format(time.RFC3339)
		}
		switch cause := cmp.Or(l.HeldBy, l.Reason); { // brokers of level 1 send only the text
		case strings.Contains(cause, "timestamps"):
			f.fix = fmt.Sprintf("kctl config set topic %s message.timestamp.after.max.ms=3600000, or message.timestamp.type=LogAppendTime; %s",
				l.Topic, x.trimAdvice(l.Topic))
		case strings.Contains(cause, "transaction"):
			f.fix = "kctl txn find-hanging; then kctl txn abort"
		case strings.Contains(cause, "replicas"):
			f.fix = fmt.Sprintf("kctl partition list %s shows the lagging replicas", l.Topic)
		default:
			f.fix = "the broker's log says more"
		}
		return f
	})
	for _, a := range x.logs() {
		if a.ClockJumpMs == 0 {
			continue
		}
		jump := time.Duration(a.ClockJumpMs) * time.Millisecond
		out = append(out, finding{
			severity: "warning", subject: fmt.Sprintf("broker %d", a.Broker),
			evidence: fmt.Sprintf("its wall clock jumped by %s, so retention by time uses the monotonic clock for a day", jump.Round(time.Second)),
			fix:      "run chrony or ntpd; if the new time is right, nothing",
		})
	}
	return out
}
