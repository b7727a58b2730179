package health

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// strayWarning is the share of a disk from which stray logs cause a warning. Smaller ones only take
// space until they expire, and should not fail a scheduled check for a week.
const strayWarning = 0.05

func strayLogs(s *Snapshot) (out []Finding) {
	for _, a := range s.Logs {
		severity, replaced := Info, int64(0)
		for _, strays := range a.Strays {
			if strays.UntilRebuilt { // these are deleted automatically, so they do not count towards a warning
				replaced += strays.Bytes
			}
		}
		for _, d := range s.Nodes[a.Broker].Dirs {
			if d.Total > 0 && float64(d.StrayBytes-replaced) >= strayWarning*float64(d.Total) {
				severity = Warning
			}
		}
		for _, strays := range a.Strays {
			out = append(out, strayFinding(a, severity, strays))
		}
	}
	return out
}

func strayFinding(a kctlmsg.DescribeLogsResponse, severity Severity, strays kctlmsg.StrayLogSummary) Finding {
	prune := pruneCommand(a, strays)
	left := time.Duration(strays.ExpiresInMs) * time.Millisecond
	expiry := "will be deleted automatically in " + humanize.Duration(left)
	if strays.UntilRebuilt { // no action is needed, and the advice for a full disk lists them
		severity, expiry = Info, "will be deleted automatically when the new replica is in sync"
	} else if strays.Kept {
		expiry = "is never deleted automatically"
	} else {
		expiry += ", or sooner if the broker determines that it is no longer needed. To keep the data, create a " +
			"file named karst.keep in each stray log's directory"
	}
	which := "each"
	if len(strays.Partitions) == 1 {
		which = "the"
	}
	if strays.Path != "" && len(strays.Partitions) == 1 {
		strays.Reason += ". The stray log is in " + strays.Path
	} else if strays.Path != "" {
		strays.Reason += ". The first stray log is in " + strays.Path
	}
	return Finding{
		Severity: severity, Subject: fmt.Sprintf("%s on broker %d", strays.Topic, a.Broker), Topic: strays.Topic,
		Evidence: fmt.Sprintf("the broker still stores %s in %s that it no longer serves (%s). Status of %s log: %s",
			humanize.Size(strays.Bytes), humanize.Count(len(strays.Partitions), "stray log"),
			partitionList(strays.Partitions), which, strays.Reason),
		Fix: fmt.Sprintf("the stray log data %s. If you do not need the data, delete it now with %s", expiry, prune),
	}
}

// pruneCommand returns the command that deletes exactly these stray logs of a broker. If their
// topic has other stray logs, which may be last copies, the command names the directories.
func pruneCommand(a kctlmsg.DescribeLogsResponse, strays kctlmsg.StrayLogSummary) string {
	names, flag := []string{strays.Topic}, ""
	if strays.Kept {
		flag = " --kept"
	}
	if len(strays.Paths) > 0 && slices.ContainsFunc(a.Strays, func(other kctlmsg.StrayLogSummary) bool {
		return other.Topic == strays.Topic && other.Reason != strays.Reason && (strays.Kept || !other.Kept)
	}) {
		names = nil
		for _, path := range strays.Paths {
			names = append(names, filepath.Base(path))
		}
	}
	var words string
	for _, name := range names {
		words += " " + humanize.ShellQuote(name)
	}
	if strings.HasPrefix(strays.Topic, "-") {
		return fmt.Sprintf("`kctl broker prune %d%s --%s`", a.Broker, flag, words)
	}
	return fmt.Sprintf("`kctl broker prune %d%s%s`", a.Broker, words, flag)
}

// pruneAdvice returns the first part of the advice for a nearly full disk, which is to delete its
// largest stray logs. It returns "" if there are none.
func (s *Snapshot) pruneAdvice(d LowSpaceDisk) (advice string, topics []string) {
	at := slices.IndexFunc(s.Logs, func(a kctlmsg.DescribeLogsResponse) bool { return a.Broker == d.Broker })
	if at < 0 {
		return "", nil
	}
	here := slices.DeleteFunc(slices.Clone(s.Logs[at].Strays), func(strays kctlmsg.StrayLogSummary) bool {
		return !slices.ContainsFunc(strays.Paths, d.containsLog)
	})
	slices.SortStableFunc(here, func(a, b kctlmsg.StrayLogSummary) int { return cmp.Compare(b.Bytes, a.Bytes) })
	var freed int64
	for _, strays := range here[:min(len(here), maxNamedLosses)] {
		advice += fmt.Sprintf("run %s to free %s of stray log data, unless you need it: %s",
			pruneCommand(s.Logs[at], strays), humanize.Size(strays.Bytes), strays.Reason)
		topics = append(topics, strays.Topic)
		if freed += strays.Bytes; freed > d.bytesToFree() {
			return advice + ". Or ", topics
		}
		advice += ". For more space, "
	}
	return advice, topics
}

// containsLog reports whether a log's absolute path lies on the disk, whose own paths may be relative.
func (d LowSpaceDisk) containsLog(log string) bool {
	return slices.ContainsFunc(d.Paths, func(dir string) bool {
		dir = filepath.Clean(dir)
		return filepath.Dir(log) == dir ||
			!filepath.IsAbs(dir) && strings.HasSuffix(filepath.Dir(log), strings.TrimLeft(dir, "./"))
	})
}

// strayRecoveryAdvice returns the first part of the advice for a corrupt log, which is to export
// the stray logs of its partition, such as those of former replicas. It returns "" if there are
// none.
func (s *Snapshot) strayRecoveryAdvice(l kctlmsg.LogProblem) string {
	places := s.strayLocations(l.Topic, l.Partition, "run `kctl log dump --committed %[2]s` on the machine of broker %[1]d")
	if len(places) == 0 {
		return ""
	}
	return "a stray log may still have the records. Export them first: " +
		strings.Join(places, ", or ") + " (docs/operations.md shows how to produce them again). As for the corrupt log, "
}

// strayLocations describes the first few stray logs of a partition. format receives a broker id and
// a path.
func (s *Snapshot) strayLocations(topic string, partition int32, format string) (places []string) {
	for _, a := range s.Logs {
		for _, strays := range a.Strays {
			for i, path := range strays.Paths {
				if strays.Topic == topic && strays.Partitions[i] == partition && len(places) < maxNamedLosses {
					places = append(places, fmt.Sprintf(format, a.Broker, humanize.ShellQuote(path)))
				}
			}
		}
	}
	return places
}
