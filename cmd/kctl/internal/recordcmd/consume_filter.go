package recordcmd

import (
	"context"
	"regexp"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/recordio"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/recordops"
)

func selectionFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "key", Usage: "print only records whose key is exactly `KEY`"},
		&cli.StringFlag{Name: "text", Usage: "print only records that contain `TEXT` in the key, value or a header " +
			"(case-insensitive)"},
		&cli.StringFlag{Name: "where", Usage: "print only records that match `CONDITIONS`, such as 'status = paid " +
			"and total > 100'"},
		&cli.StringFlag{Name: "grep", Usage: "print only records whose key, value or a header matches `REGEX`"},
		&cli.BoolFlag{Name: "invert", Usage: "print exactly the records that --key, --text, --where and --grep " +
			"would omit"},
		&cli.BoolFlag{
			Name: "decode",
			Usage: "decode keys and values that have a schema and print them as JSON (default: enabled on a terminal " +
				"or with --registry or a plain Protobuf flag; use --decode in a pipe, or --decode=false " +
				"for the raw bytes)",
		},
		admin.SchemaRegistryFlag(),
	}
}

// selection determines which records are printed, and whether they are decoded.
type selection struct {
	filter            recordops.Filter // always looks at decoded records
	decode            bool
	keyPartitionFirst bool // the key decides which partitions are read first
}

func parseSelection(c *cli.Context, terminal bool) (ch selection, err error) {
	if g := c.String("grep"); g != "" {
		if ch.filter.Regex, err = regexp.Compile(g); err != nil {
			return ch, exit.Usagef("--grep: %s", err)
		}
	}
	if ch.filter.Where, err = recordops.ParseConditions(c.String("where"), time.Now()); err != nil {
		return ch, exit.Wrap("--where", err)
	}
	ch.filter.Text = recordops.NewTextQuery(c.String("text"))
	ch.filter.Invert = c.Bool("invert")
	if c.IsSet("key") {
		ch.filter.Key, ch.keyPartitionFirst = recordops.NewKeyQuery(c.String("key")), !c.IsSet("partitions") && !ch.filter.Invert
	}
	if ch.filter.Invert && !ch.filter.IsSet() {
		return ch, exit.Usagef("--invert requires --key, --text, --where or --grep")
	}
	ch.decode = (terminal || c.IsSet("registry") || choosesProto(c)) && c.String("output") != "hex"
	if c.IsSet("decode") {
		ch.decode = c.Bool("decode")
	}
	ch.filter.DecodedOnly = ch.decode
	if ch.decode && c.String("output") == "hex" {
		return ch, exit.Usagef("-o hex shows the raw bytes and cannot be used with --decode")
	}
	return ch, checkDecodingFlags(c)
}

// filterRecord reports whether a record passes the filters. The result view is nil unless the
// record is to be printed decoded.
func (o *recordOutput) filterRecord(r *kgo.Record) (view *recordops.LazyRecord, wanted bool) {
	q := &o.q.selection
	if !q.decode {
		return nil, !q.filter.IsSet() || o.wants(r)
	}
	if view = o.codec.DecodeLazily(o.ctx, r); !q.filter.Match(view) {
		return nil, false
	}
	o.warnOfUndecoded(view)
	return view, true
}

// maxDecodeWarnings limits how many different reasons for undecodable records are printed. Many reasons
// contain an offset or a length, and so differ for each record.
const maxDecodeWarnings = 10

// warnOfUndecoded warns that a record cannot be decoded, once for each cause.
func (o *recordOutput) warnOfUndecoded(view *recordops.LazyRecord) {
	for i, f := range []*recordops.KeyOrValue{view.Key(), view.Value()} {
		if f.Err == nil || len(o.causes) == maxDecodeWarnings || slices.Contains(o.causes, f.Err.Error()) {
			continue
		}
		o.causes = append(o.causes, f.Err.Error())
		r := view.Record()
		o.s.Warn("%s-%d@%d: cannot decode the %s, so it is printed raw: %s",
			r.Topic, r.Partition, r.Offset, []string{"key", "value"}[i], exit.ErrorText(f.Err))
		if len(o.causes) == maxDecodeWarnings {
			o.s.Warn("further decoding errors are not reported; use -o jsonl to see all of them")
		}
	}
}

// warnOfMissedRecords warns if the filter may have missed records, and explains why. It is called
// at the end of a search, and when an unbounded read starts waiting for new records.
func (o *recordOutput) warnOfMissedRecords() {
	for i, text := range []string{o.q.filter.MissedMatchesWarning(), o.q.filter.DescribeMissingFields()} {
		if text != "" && text != o.warned[i] {
			o.warned[i] = text
			o.s.Warn("%s", text)
		}
	}
}

// splitRangesByKey splits offset ranges into those of the partitions to which the searched key belongs, and
// those of the other partitions.
func splitRangesByKey(ctx context.Context, l *admin.Client, out *recordOutput, ranges []recordio.OffsetRange,
) (own, others []recordio.OffsetRange) {
	for len(ranges) > 0 {
		var logs []ops.LogRange
		for _, sp := range ranges {
			if sp.Log.Topic == ranges[0].Log.Topic {
				logs = append(logs, sp.Log)
			}
		}
		place := out.q.filter.Key.InferPartitions(ctx, l.OpsClient(), out.codec, logs)
		if place.Reason != "" {
			l.Session.Info("%s: reading %s", logs[0].Topic, place.Reason)
		}
		for _, sp := range ranges[:len(logs)] {
			if place.Partitions == nil || slices.Contains(place.Partitions, sp.Log.Partition) {
				own = append(own, sp)
			} else {
				others = append(others, sp)
			}
		}
		ranges = ranges[len(logs):]
	}
	return own, others
}

// searchForKey first reads the partitions to which the key belongs, for a quick result, and then
// the others. Only after that does it wait for new records.
func searchForKey(ctx context.Context, l *admin.Client, ranges []recordio.OffsetRange, out *recordOutput) error {
	own, rest := splitRangesByKey(ctx, l, out, ranges)
	if rest == nil {
		return read(ctx, l, own, out)
	}
	for i, sp := range own {
		if sp.End > sp.Log.End {
			own[i].End, sp.From = sp.Log.End, max(sp.From, sp.Log.End)
			rest = append(rest, sp)
		}
	}
	if err := read(ctx, l, own, out); err != nil || out.limitReached() {
		return err
	}
	l.Session.Info("reading the other partitions, in case they also contain records with this key")
	return read(ctx, l, rest, out)
}
