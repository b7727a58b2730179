package kafkatools

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/configops"
	"github.com/karstlog/karst/internal/util/timeparse"
)

func getOffsetsTool(*ui.Session) Tool {
	return Tool{
		name: "kafka-get-offsets", usage: "show the earliest, latest or time-based offsets of partitions (Kafka-compatible)",
		errorPrefix: "Error occurred",
		options: commonOptions(
			toolOption{"broker-list", valueOption, "`HOST:PORT`; same as --bootstrap-server"},
			toolOption{"topic", valueOption, "`REGEX` that selects topics"},
			toolOption{"partitions", valueOption, "only these partitions: `P,P`"},
			toolOption{"topic-partitions", valueOption, "only these partitions: `TOPIC:P-P,TOPIC:P`; the end of a " +
				"range is exclusive, and P- and -P are open-ended"},
			toolOption{
				"time", valueOption,
				"`TIME`: milliseconds since 1970, -1 or latest, -2 or earliest, -3 or max-timestamp, " +
					"-4 or earliest-local, -5 or latest-tiered",
			},
			toolOption{"exclude-internal-topics", switchOption, "exclude internal topics"},
		),
		examples: []string{
			"kctl kafka-get-offsets --bootstrap-server localhost:9092 --topic orders",
			"kctl kafka-get-offsets --bootstrap-server localhost:9092 --topic-partitions orders:0-2 --time earliest",
		},
		run: runGetOffsets,
	}
}

func runGetOffsets(a *toolCall) error {
	want, err := a.partitionFilter()
	if err != nil {
		return err
	}
	l, ctx, closeClient, err := a.open()
	if err != nil {
		return err
	}
	defer closeClient()
	topics, err := l.Topics(ctx, nil, !a.has("exclude-internal-topics"))
	if err != nil {
		return err
	}
	var names []string
	for _, t := range topics {
		if slices.ContainsFunc(t.Partitions, func(p kmsg.MetadataResponseTopicPartition) bool { return want(*t.Topic, p.Partition) }) {
			names = append(names, *t.Topic)
		}
	}
	if len(names) == 0 {
		return toolError("Could not match any topic-partitions with the specified filters")
	}
	listed, err := ops.RetryIfBrokerUnreachable(ctx, l.OpsClient(), func() (kadm.ListedOffsets, error) {
		return listOffsetsAt(ctx, a, l, names)
	})
	if err != nil {
		return err
	}
	for _, o := range sortedOffsets(listed) {
		switch {
		case !want(o.Topic, o.Partition):
		case o.Err != nil:
			a.s.Info("Skip getting offsets for topic-partition %s:%d due to error: %s", o.Topic, o.Partition, exit.ErrorText(o.Err))
		case o.Offset >= 0:
			a.print("%s:%d:%d", o.Topic, o.Partition, o.Offset)
		default:
			a.print("%s:%d:", o.Topic, o.Partition)
		}
	}
	return nil
}

func sortedOffsets(l kadm.ListedOffsets) []kadm.ListedOffset {
	var out []kadm.ListedOffset
	l.Each(func(o kadm.ListedOffset) { out = append(out, o) })
	slices.SortFunc(out, func(a, b kadm.ListedOffset) int {
		return cmp.Or(strings.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	return out
}

func listOffsetsAt(ctx context.Context, a *toolCall, l *admin.Client, names []string) (kadm.ListedOffsets, error) {
	switch at := cmp.Or(a.value("time"), "latest"); at {
	case "latest", "-1":
		return ops.RequestInChunks(ctx, l.Admin.ListEndOffsets, names)
	case "earliest", "-2":
		return ops.RequestInChunks(ctx, l.Admin.ListStartOffsets, names)
	case "max-timestamp", "-3":
		return ops.RequestInChunks(ctx, l.Admin.ListMaxTimestampOffsets, names)
	case "earliest-local", "-4":
		return ops.RequestInChunks(ctx, l.Admin.ListLocalLogStartOffsets, names)
	case "latest-tiered", "-5":
		return ops.RequestInChunks(ctx, l.Admin.ListLatestRemoteOffsets, names)
	default:
		ms, err := strconv.ParseInt(at, 10, 64)
		if err != nil || ms < 0 {
			return nil, exit.Usagef("Malformed time argument %s, please use -1 or latest / -2 or earliest / -3 or max-timestamp, or a timestamp", at)
		}
		if err := timeparse.RejectDateLikeNumber(at); err != nil {
			return nil, exit.Usagef("--time %s", err)
		}
		return exactOffsets(ctx, l, ms, names)
	}
}

// exactOffsets returns the offset of each partition's first record at or after a time, or -1 if
// there is none. kadm would return the end offset in that case.
func exactOffsets(ctx context.Context, l *admin.Client, ms int64, names []string) (kadm.ListedOffsets, error) {
	found, err := l.OpsClient().OffsetsAfterTimestamp(ctx, ms, names)
	if err != nil {
		return nil, err
	}
	for _, ps := range found {
		for p, o := range ps {
			if o.Timestamp < 0 && o.Err == nil {
				o.Offset = -1
				ps[p] = o
			}
		}
	}
	return found, nil
}

// partitionFilter reads --topic with --partitions, or --topic-partitions.
func (a *toolCall) partitionFilter() (func(string, int32) bool, error) {
	if v := a.value("topic-partitions"); v != "" {
		if a.has("topic") || a.has("partitions") {
			return nil, exit.Usagef("--topic-partitions cannot be used with --topic or --partitions")
		}
		var filters []func(string, int32) bool
		for part := range strings.SplitSeq(v, ",") {
			f, err := topicPartitionFilter(part)
			if err != nil {
				return nil, err
			}
			filters = append(filters, f)
		}
		return func(t string, p int32) bool {
			return slices.ContainsFunc(filters, func(f func(string, int32) bool) bool { return f(t, p) })
		}, nil
	}
	var only []int32
	if v := a.value("partitions"); v != "" {
		var err error
		if only, err = admin.ParsePartitions(v); err != nil {
			return nil, err
		}
	}
	if a.value("topic") == "" {
		return func(_ string, p int32) bool { return len(only) == 0 || slices.Contains(only, p) }, nil
	}
	re, err := topicPattern(a.value("topic"))
	if err != nil {
		return nil, err
	}
	return func(t string, p int32) bool { return re.MatchString(t) && (len(only) == 0 || slices.Contains(only, p)) }, nil
}

// topicPartitionFilter reads REGEX, REGEX:P, REGEX:P-Q (Q exclusive), REGEX:P- and REGEX:-Q.
func topicPartitionFilter(s string) (func(string, int32) bool, error) {
	pattern, parts, _ := strings.Cut(s, ":")
	if pattern == "" {
		pattern = ".*"
	}
	re, err := topicPattern(pattern)
	if err != nil {
		return nil, err
	}
	from, to, ranged := strings.Cut(parts, "-")
	number := func(text string, otherwise int64) (int32, error) {
		if text == "" {
			return int32(otherwise), nil
		}
		n, err := strconv.ParseInt(text, 10, 32)
		return int32(n), err
	}
	low, err := number(from, 0)
	high, err2 := number(to, 1<<31-1)
	if err != nil || err2 != nil {
		return nil, exit.Usagef("Invalid rule: %s", s)
	}
	if parts != "" && !ranged {
		high = low + 1
	}
	return func(t string, p int32) bool { return re.MatchString(t) && p >= low && p < high }, nil
}

func deleteRecordsTool(*ui.Session) Tool {
	return Tool{
		name: "kafka-delete-records", usage: "delete records before an offset (Kafka-compatible)", errorPrefix: "Error occurred",
		options: commonOptions(
			toolOption{
				"offset-json-file", valueOption,
				"`FILE`: {\"partitions\":[{\"topic\":\"t\", \"partition\":0, \"offset\":10}], \"version\":1}; offset " +
					"-1 means the end of the partition",
			},
		),
		examples: []string{
			"kctl kafka-delete-records --bootstrap-server localhost:9092 --offset-json-file offsets.json",
			"kctl kafka-delete-records --bootstrap-server localhost:9092 --command-config admin.properties --offset-json-file offsets.json",
		},
		run: runDeleteRecords,
	}
}

func runDeleteRecords(a *toolCall) error {
	var file struct {
		Version    int `json:"version"`
		Partitions []struct {
			Topic     string `json:"topic" required:"true"`
			Partition int32  `json:"partition" required:"true"`
			Offset    int64  `json:"offset" required:"true"`
		} `json:"partitions" required:"true"`
	}
	if err := ui.ReadJSONFile(a.s, a.value("offset-json-file"), &file); err != nil {
		return err
	}
	if file.Version > 1 {
		return toolError("Not supported version field value %d", file.Version)
	}
	l, ctx, closeClient, err := a.open()
	if err != nil {
		return err
	}
	defer closeClient()
	offsets := kadm.Offsets{}
	for _, p := range file.Partitions {
		if _, twice := offsets.Lookup(p.Topic, p.Partition); twice {
			return toolError("Offset json file contains duplicate topic partitions: %s-%d", p.Topic, p.Partition)
		}
		offsets.Add(kadm.Offset{Topic: p.Topic, Partition: p.Partition, At: p.Offset})
	}
	before := map[ops.TopicPartition]int64{}
	offsets.Each(func(o kadm.Offset) {
		if o.At == -1 { // the end
			o.At = math.MaxInt64
		}
		before[ops.TopicPartition{Topic: o.Topic, Partition: o.Partition}] = o.At
	})
	configops.WarnOfUnconsumedRecords(ctx, l.OpsClient(), slices.Sorted(maps.Keys(offsets)), before)
	a.print("Executing records delete operation")
	trimmed, requestErr := l.OpsClient().DeleteRecords(ctx, offsets)
	a.print("Records delete operation completed:")
	for _, o := range offsets.Sorted() {
		r := trimmed[ops.TopicPartition{Topic: o.Topic, Partition: o.Partition}]
		if r.Err != nil {
			a.print("partition: %s-%d\terror: %s", o.Topic, o.Partition, kafkaText(r.Err))
			continue
		}
		a.print("partition: %s-%d\tlow_watermark: %d", o.Topic, o.Partition, r.Start)
	}
	return requestErr
}

func logDirsTool(*ui.Session) Tool {
	return Tool{
		name: "kafka-log-dirs", usage: "show the contents of the brokers' log directories (Kafka-compatible)",
		errorPrefix: "Error occurred",
		options: commonOptions(
			toolOption{"describe", switchOption, "describe the directories (the only action)"},
			toolOption{"topic-list", valueOption, "only these topics: `TOPIC,TOPIC`"},
			toolOption{"broker-list", valueOption, "only these brokers: `ID,ID`"},
		),
		examples: []string{
			"kctl kafka-log-dirs --bootstrap-server localhost:9092 --describe",
			"kctl kafka-log-dirs --bootstrap-server localhost:9092 --describe --topic-list orders --broker-list 1,2",
		},
		run: runLogDirs,
	}
}

type logDirsOutput struct {
	Version int            `json:"version"`
	Brokers []logDirBroker `json:"brokers"`
}

type logDirBroker struct {
	Broker  int32         `json:"broker"`
	LogDirs []logDirEntry `json:"logDirs"`
}

type logDirEntry struct {
	LogDir     string            `json:"logDir"`
	Error      *string           `json:"error"`
	Partitions []logDirPartition `json:"partitions"`
}

type logDirPartition struct {
	Partition string `json:"partition"`
	Size      int64  `json:"size"`
	OffsetLag int64  `json:"offsetLag"`
	IsFuture  bool   `json:"isFuture"`
}

func runLogDirs(a *toolCall) error {
	brokers, err := admin.ParsePartitions(a.value("broker-list"))
	if err != nil {
		return err
	}
	l, ctx, closeClient, err := a.open()
	if err != nil {
		return err
	}
	defer closeClient()
	live, err := l.Brokers(ctx)
	if err != nil {
		return err
	}
	for _, b := range brokers {
		if !slices.Contains(live, b) {
			return fmt.Errorf("the given brokers do not exist from --broker-list: %d. Current existent brokers: %s", b, output.JoinInts(live))
		}
	}
	if len(brokers) == 0 {
		brokers = live
	}
	wanted := strings.FieldsFunc(a.value("topic-list"), func(r rune) bool { return r == ',' })
	a.print("Querying brokers for log directories information")
	out := logDirsOutput{Version: 1}
	for _, b := range brokers {
		described, err := l.Admin.DescribeBrokerLogDirs(ctx, b, nil)
		if err != nil {
			return err
		}
		entry := logDirBroker{Broker: b, LogDirs: []logDirEntry{}}
		for _, d := range described.Sorted() {
			dir := logDirEntry{LogDir: d.Dir, Partitions: []logDirPartition{}}
			if d.Err != nil {
				text := kafkaText(d.Err)
				dir.Error = &text
			}
			for _, p := range d.Topics.Sorted() {
				if len(wanted) == 0 || slices.Contains(wanted, p.Topic) {
					dir.Partitions = append(dir.Partitions, logDirPartition{fmt.Sprintf("%s-%d", p.Topic, p.Partition), p.Size, p.OffsetLag, p.IsFuture})
				}
			}
			entry.LogDirs = append(entry.LogDirs, dir)
		}
		out.Brokers = append(out.Brokers, entry)
	}
	a.print("Received log directory information from brokers %s", output.JoinInts(brokers))
	b, err := json.Marshal(out)
	if err != nil {
		return err
	}
	a.print("%s", b)
	return nil
}
