package console

import (
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/console/records"
	"github.com/karstlog/karst/internal/console/recordview"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/recordops"
	"github.com/karstlog/karst/internal/ops/schemaops"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/lazyregexp"
)

const (
	scanBytes         = 64 << 20
	typicalBatchBytes = 16 << 20
	schemaBytes       = 8 << 20 // of parsed schemas, for one page or tail
	scanTime          = 5 * time.Second
	shortScanTime     = time.Second // for a search that has already found a record
	maxFilter         = 1000
	maxColumns        = 8
	allPartitions     = "all"
)

// recordBrowser reads the records of a topic with the filter, codec and display style that the
// page's query parameters select.
type recordBrowser struct {
	records.Reader
	v      *request
	codec  *recordops.Codec
	filter *recordops.Filter
	style  recordview.DisplayOptions

	protoMessages []string // of the chosen Protobuf subject
}

func parsePartition(t *metadata.Topic, text string) (int32, error) {
	p, err := parseNumber[int32]("Partition", text)
	if int(p) >= len(t.Partitions) {
		return 0, invalid("Topic %s only has partitions 0 to %d.", t.Name, len(t.Partitions)-1)
	}
	return p, err
}

func newCodec(v *request) *recordops.Codec {
	return recordops.NewCodec(schemaops.New(v.ops()).WithCacheLimit(schemaBytes))
}

// requireRecordAccess returns an error unless viewing records is enabled and the user has the
// permission to read the topic.
func (v *request) requireRecordAccess(t *metadata.Topic) error {
	if !v.featureAllowed(v.site.Records) {
		return httpErrorf(http.StatusForbidden,
			"Viewing records is disabled in this console. To allow it, enable security or set karst.console.records=true")
	}
	if err := v.require(acl.Read, acl.Topic, t.Name); err != nil {
		return err
	}
	v.auditAccess(acl.Read, acl.Topic, t.Name, true) // the brokers audit only denied fetches
	return nil
}

// newRecordBrowser builds a recordBrowser from the query parameters. The caller must have called
// requireRecordAccess.
func newRecordBrowser(v *request, t *metadata.Topic) (b recordBrowser, err error) {
	b = recordBrowser{
		v: v, codec: newCodec(v), style: recordview.DisplayOptions{Format: v.param("as")},
		Reader: records.Reader{Topic: t, Client: v.client, OnlyPartition: -1, ReadCommitted: v.param("isolation") == "committed"},
	}
	b.Failover = &records.LeaderChangeRetrier{Lookup: func() (*metadata.Topic, bool) { return v.Image().TopicByID(t.ID) }}
	if b.filter, err = parseFilter(v); err != nil {
		return b, err
	}
	b.style.Highlight = b.filter.Regex
	if b.filter.Text != nil {
		b.style.Highlight = b.filter.Text.Regex
	}
	if b.style.Columns, err = recordops.ParseFieldPaths(v.param("columns")); err != nil {
		return b, invalid("Columns: %v", err)
	} else if len(b.style.Columns) > maxColumns {
		return b, invalid("Columns: at most %d columns are allowed.", maxColumns)
	}
	if text := v.param("partition"); text != allPartitions {
		if b.OnlyPartition, err = parsePartition(t, text); err != nil {
			return b, err
		}
	}
	err = b.chooseProtobuf()
	return b, err
}

func parseFilter(v *request) (f *recordops.Filter, err error) {
	for _, name := range []string{"filter", "text", "where", "columns"} {
		if len(v.param(name)) > maxFilter {
			return nil, invalid("The %q parameter is longer than %d bytes.", name, maxFilter)
		}
	}
	f = &recordops.Filter{Text: recordops.NewTextQuery(v.param("text")), Invert: v.param("invert") == "1"}
	if key := v.param("key"); key != "" {
		f.Key = recordops.NewKeyQuery(key)
	}
	if expr := v.param("filter"); expr != "" {
		if f.Regex, err = lazyregexp.CompileBounded(expr); err != nil {
			return nil, invalid("Regular expression: %v", err)
		}
	}
	if f.Where, err = recordops.ParseConditions(v.param("where"), time.Now()); err != nil {
		return nil, invalid("Fields: %v", err)
	}
	for _, c := range f.Where { // unlike the page's times, the fields of records are shown as they are stored
		if text, ok := c.TimeWithoutZone(); ok && v.ExportFormat() == "" {
			v.AddNote(page.ToneInfo, fmt.Sprintf("In Fields, %.60q is interpreted as UTC, because it has no time zone.", text))
		}
	}
	if f.Invert && !f.IsSet() {
		return nil, invalid("There is no search to invert. Enter a text, a key, fields or a regular expression.")
	}
	return f, nil
}

var errBusy = errors.New("too many searches are running; try again later")

// reserveScan waits until fewer scans than the limit are running, and then for memory from the
// pool. It returns how many bytes of records the scan may keep, and a function that releases
// both.
func (b *recordBrowser) reserveScan(bytes int) (granted int, release func(), _ error) {
	scans := b.v.site.scans
	select {
	case scans <- struct{}{}:
	case <-b.v.ctx.Done():
		return 0, nil, errBusy
	}
	pool := b.v.Memory
	if pool == nil {
		return bytes, func() { <-scans }, nil
	}
	b.MaxBatchBytes = int(pool.Size() / 2) // half of it for the page, half for the batch that is being read
	bytes = min(bytes, b.MaxBatchBytes)
	reservation, err := pool.ReserveWeighted(b.v.ctx, bytes+min(b.MaxBatchBytes, typicalBatchBytes), bytes)
	if err != nil {
		<-scans
		return 0, nil, errBusy
	}
	return bytes, func() { reservation.Release(); <-scans }, nil
}

// scan reads the records that match the filter.
func (b recordBrowser) scan(c records.Cursor, s scanLimits) ([]*records.Record, records.Cursor, error) {
	bytes, release, err := b.reserveScan(scanBytes)
	if err != nil {
		return nil, c, err
	}
	defer release()
	return b.newScan(s, bytes).Run(b.v.ctx, c)
}

// scanLimits specifies the direction of a scan, and when it ends.
type scanLimits struct {
	backward bool
	records  int
	time     time.Duration
	eager    bool // end a search after shortScanTime once a record is found
}

// newScan prepares a scan for the records that match the filter. The caller must have called
// reserveScan.
func (b recordBrowser) newScan(l scanLimits, bytes int) records.Scan {
	s := records.Scan{Backward: l.backward, Limit: l.records, Bytes: bytes, Deadline: time.Now().Add(l.time)}
	if b.filter.IsSet() {
		if b.Match == nil {
			b.Match = b.filter.Matcher(b.v.ctx, b.codec)
		}
		if l.eager {
			s.DeadlineAfterMatch = time.Now().Add(shortScanTime)
		}
	}
	if b.filter.Key != nil && !b.filter.Invert && b.codec.UnframedKey == nil {
		b.Excludes = b.filter.Key.CannotMatch
	}
	s.Fetch = b.Fetch
	return s
}

// keyPartitions finds the partitions to which producers would have written the key that the user
// searches for. bounds has the first and last offsets of each whole partition.
func (b recordBrowser) keyPartitions(bounds records.Cursor) recordops.KeyPartitions {
	_, release, err := b.reserveScan(0)
	if err != nil {
		return recordops.KeyPartitions{}
	}
	defer release()
	var logs []ops.LogRange
	for i, p := range b.Partitions {
		r := bounds[int32(i)]
		logs = append(logs, ops.LogRange{
			Topic: b.Name, Partition: int32(i),
			Leader: int32(p.Leader), Start: r.From, End: r.To,
		})
	}
	return b.filter.Key.InferPartitions(b.v.ctx, b.v.ops(), b.codec, logs)
}

func (b recordBrowser) lines(found []*records.Record) (lines []recordview.Record) {
	for _, r := range found {
		lines = append(lines, b.style.FormatRecord(r, b.codec.DecodeLazily(b.v.ctx, &r.Record)))
	}
	return lines
}
