package console

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/console/page"
	"github.com/karstlog/karst/console/records"
	"github.com/karstlog/karst/internal/pattern"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/security/acl"
)

const (
	messageColumns = "Partition, Offset, Time, Key, Value"

	scanBytes       = 64 << 20
	usualBatchBytes = 16 << 20
	scanTime        = 5 * time.Second
	maxFilter       = 1000
	previewBytes    = 400 // of a key or value in a list
	detailBytes     = 256 << 10
	tailInterval    = 200 * time.Millisecond
)

// errStreamed means that the response has been written.
var errStreamed = errors.New("streamed")

// browser reads a topic as the parameters of a page say.
type browser struct {
	records.Topic
	v      *visit
	filter *regexp.Regexp
}

func partitionOf(t *metadata.Topic, text string) (int32, error) {
	p, err := number[int32]("Partition", text)
	if int(p) >= len(t.Partitions) {
		return 0, invalid("%s has the partitions 0 to %d.", t.Name, len(t.Partitions)-1)
	}
	return p, err
}

func newBrowser(v *visit, t *metadata.Topic) (b browser, err error) {
	if !v.open(v.site.Records) {
		v.Query = nil
		return b, refuse(http.StatusForbidden, "Records are hidden here. To show them, turn on security or set karst.console.records=true")
	}
	if err := v.require(acl.Read, acl.Topic, t.Name); err != nil {
		return b, err
	}
	v.record(acl.Read, acl.Topic, t.Name, true) // the brokers audit only refused fetches
	b = browser{v: v, Topic: records.Topic{Topic: t, Client: v.client, Committed: v.param("isolation") == "committed"}}
	if filter := v.param("filter"); len(filter) > maxFilter {
		return b, invalid("The filter is longer than %d bytes.", maxFilter)
	} else if filter != "" {
		if b.filter, err = pattern.Compile(filter); err != nil {
			return b, invalid("Filter: %v", err)
		}
	}
	b.Only, err = partitionOf(t, v.param("partition"))
	return b, err
}

var errBusy = errors.New("too many searches are running: try again")

func (b browser) scan(c records.Cursor, backward bool, bytes int) ([]*kgo.Record, records.Cursor, error) {
	select {
	case b.v.site.scans <- struct{}{}:
		defer func() { <-b.v.site.scans }()
	case <-b.v.ctx.Done():
		return nil, c, errBusy
	}
	if pool := b.v.Memory; pool != nil { // half of it for the page, half for the batch that is being read
		b.MaxBatchBytes = int(pool.Size() / 2)
		bytes = min(bytes, b.MaxBatchBytes)
		claim, err := pool.WaitToWork(b.v.ctx, bytes+min(b.MaxBatchBytes, usualBatchBytes), bytes)
		if err != nil {
			return nil, c, errBusy
		}
		defer claim.Release()
	}
	s := records.Scan{Fetch: b.Fetch, Backward: backward, Filter: b.filter, Limit: page.Size, Bytes: bytes, Until: time.Now().Add(scanTime)}
	return s.Run(b.v.ctx, c)
}

// seek moves the start of each range to a position, and returns the position as kctl writes it. It removes the
// partitions that it cannot search by time, and returns the reason along with the position.
func seek(v *visit, t records.Topic, c records.Cursor, kind, at string) (position string, err error) {
	var offset int64
	var byTime map[int32]int64
	switch kind {
	case "oldest":
		position = "start"
	case "offset":
		offset, err = requiredNumber[int64]("Offset", at)
		position = fmt.Sprint(offset)
	case "time":
		var when time.Time
		if when, err = parseTime(at); err == nil {
			byTime, err = t.Offsets(v.ctx, when.UnixMilli())
		}
		position = "@" + when.UTC().Truncate(time.Millisecond).Format(time.RFC3339Nano)
	default:
		err = invalid("%q is not a position.", kind)
	}
	for p, r := range c {
		if _, ok := byTime[p]; kind == "time" && !ok {
			delete(c, p)
			continue
		}
		from := offset + byTime[p]
		if from < 0 { // no record is that new
			from = r.To
		}
		c[p] = records.Range{From: min(max(from, r.From), r.To), To: r.To}
	}
	return position, err
}

var (
	nameField      = page.Field{Name: "name", Type: "hidden"}
	partitionField = page.Field{Name: "partition", Label: "Partition", Hint: "all"}
	showField      = page.Field{Name: "as", Label: "Show as", Options: []string{"text", "json", "hex"}}
)

func messagesPage(v *visit, t *metadata.Topic) error {
	if produceForm(v, t); v.redirect != "" {
		return nil
	}
	v.query("Show", nameField,
		page.Field{Name: "from", Label: "From", Options: []string{"newest", "oldest", "offset", "time"}},
		page.Field{Name: "at", Label: "Offset or time", Hint: "42, -2h, 2026-01-31"}, partitionField,
		page.Field{Name: "filter", Label: "Filter", Type: "search", Hint: "regular expression"},
		page.Field{Name: "isolation", Label: "Isolation", Options: []string{"uncommitted", "committed"}}, showField)
	b, err := newBrowser(v, t)
	if err != nil {
		return err
	}
	c, missing := b.Bounds(v.ctx)
	from, start := cmp.Or(v.param("from"), "newest"), fmt.Sprint("--tail ", page.Size)
	if v.param("at") != "" && (from == "newest" || from == "oldest") {
		v.Note(page.Warn, "The offset or time is ignored: choose one of them under From.")
	}
	if from != "newest" {
		if start, err = seek(v, b.Topic, c, from, v.param("at")); errors.As(err, new(refusal)) {
			return err
		}
		start, missing = "--start "+start, cmp.Or(missing, err)
	}
	v.partial(missing)
	if text := v.param("cursor"); text != "" {
		bounds := c
		if c, err = records.ParseCursor(text, len(t.Partitions)); err != nil {
			return invalid("%v", err)
		}
		for p, r := range c { // retention may have moved on
			c[p] = records.Range{From: max(r.From, bounds[p].From), To: r.To}
		}
	}
	found, rest, err := b.scan(c, from == "newest", scanBytes)
	if len(rest) > 0 {
		v.More = v.With("cursor", rest.String())
	}
	if b.filter != nil {
		v.Note(page.Info, fmt.Sprintf("Searched %d of %d offsets and found %d.", c.Offsets()-rest.Offsets(), c.Offsets(), len(found)))
	}
	v.Tail, v.Command = "/topic/tail?"+v.Without("cursor").Encode(), b.command(start)
	columns := messageColumns
	if v.Format() != "" {
		columns += ", Headers, Encoding"
	}
	v.Table("Messages", columns, b.rows(found))
	if len(found) == 0 {
		return err
	}
	v.partial(err)
	return nil
}

func (b browser) command(start string) string {
	words := []string{"kctl consume", start}
	if self, ok := b.v.Image().Broker(metadata.BrokerID(b.v.ID)); ok && len(self.Endpoints) > 0 {
		words = append(words, "-b", shellWord(address(self.Endpoints[0])))
	}
	if b.Only >= 0 {
		words = append(words, fmt.Sprint("--partitions ", b.Only))
	}
	if b.filter != nil {
		words = append(words, "--grep", shellWord(printablePattern(b.filter.String())))
	}
	if b.Committed {
		words = append(words, "--isolation read_committed")
	}
	if strings.HasPrefix(b.Name, "-") {
		words = append(words, "--")
	}
	return strings.Join(append(words, shellWord(b.Name)), " ")
}

// printablePattern escapes the characters of a regular expression that a terminal would act on.
func printablePattern(pattern string) string {
	var b strings.Builder
	for _, r := range pattern {
		if unicode.IsPrint(r) {
			b.WriteRune(r)
		} else {
			fmt.Fprintf(&b, `\x{%x}`, r)
		}
	}
	return b.String()
}

var plainWord = pattern.Lazy(`^[\w.:-]+$`)

func shellWord(s string) string {
	if plainWord().MatchString(s) {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}

func (b browser) rows(found []*kgo.Record) (rows [][]any) {
	as := b.v.param("as")
	for _, r := range found {
		row := []any{page.ID(r.Partition), link(page.ID(r.Offset), recordAddress(r)), r.Timestamp}
		if b.v.Format() == "" {
			rows = append(rows, append(row, render(r.Key, as, previewBytes), render(r.Value, as, previewBytes)))
		} else {
			rows = append(rows, append(row, export(r, as == "hex")...))
		}
	}
	return rows
}

func recordAddress(r *kgo.Record) string {
	return fmt.Sprintf("%s&partition=%d&offset=%d&as=json", named("/topic/record", r.Topic), r.Partition, r.Offset)
}

// export returns a record's whole key, value and headers, and their encoding: hex if any of them is not UTF-8.
func export(r *kgo.Record, binary bool) []any {
	binary = binary || !utf8.Valid(r.Key) || !utf8.Valid(r.Value)
	for _, h := range r.Headers {
		binary = binary || !utf8.Valid(h.Value)
	}
	headers := [][2]any{}
	for _, h := range r.Headers {
		headers = append(headers, [2]any{h.Key, encode(h.Value, binary)})
	}
	return []any{encode(r.Key, binary), encode(r.Value, binary), page.Code{Export: headers}, encodingName(binary)}
}

func encodingName(binary bool) string {
	if binary {
		return "hex"
	}
	return "utf-8"
}

func encode(data []byte, binary bool) any {
	switch {
	case data == nil:
		return nil
	case binary:
		return hex.EncodeToString(data)
	}
	return string(data)
}

// render shows up to limit bytes. Data that is not UTF-8 is shown as hex, and data that is not JSON as text.
func render(data []byte, as string, limit int) any {
	if data == nil {
		return badge(page.Info, "null")
	}
	head := data[:min(len(data), limit+1)]
	if as == "hex" || !utf8.Valid(data) {
		return page.Code{Text: page.Clip(fmt.Sprintf("% x", head), limit)}
	}
	// Indentation grows with the product of length and depth.
	var pretty bytes.Buffer
	if as == "json" && len(data)*(bytes.Count(data, []byte("["))+bytes.Count(data, []byte("{"))+1) < 16<<20 &&
		json.Indent(&pretty, data, "", "  ") == nil {
		head = pretty.Bytes()
	}
	return page.Code{Text: page.Clip(string(head), limit)}
}

func recordPage(v *visit, t *metadata.Topic) error {
	v.query("Show", nameField, page.Field{Name: "partition", Label: "Partition"}, page.Field{Name: "offset", Label: "Offset"}, showField)
	b, err := newBrowser(v, t)
	_, badPartition := requiredNumber[int32]("Partition", v.param("partition"))
	offset, badOffset := requiredNumber[int64]("Offset", v.param("offset"))
	if err := cmp.Or(err, badPartition, badOffset); err != nil {
		return err
	}
	found, _, err := b.scan(records.Cursor{b.Only: {From: offset, To: offset + 1}}, false, scanBytes)
	if len(found) == 0 {
		return cmp.Or(err, refuse(http.StatusNotFound, "There is no record at offset %d.", offset))
	}
	r, as := found[0], v.param("as")
	v.Tile("Time", r.Timestamp)
	v.Tile("Compression", batch.Codec(r.Attrs.CompressionType()))
	v.Tile("Producer", optional(r.ProducerID))
	v.Tile("Leader epoch", optional(int64(r.LeaderEpoch)))
	v.Tile("Transactional", r.Attrs.IsTransactional())
	var rows [][]any
	add := func(part string, data []byte, limit int) {
		binary := as == "hex" || !utf8.Valid(data)
		content := encode(data, binary)
		if v.Format() == "" {
			content = render(data, as, limit)
		}
		rows = append(rows, []any{part, page.Bytes(len(data)), encodingName(binary), content})
	}
	add("Key", r.Key, detailBytes)
	add("Value", r.Value, detailBytes)
	for _, h := range r.Headers {
		add("Header "+h.Key, h.Value, detailBytes/page.Size)
	}
	v.Table("Record", "Part, Size, Encoding, Content", rows)
	v.Command = b.command(fmt.Sprintf("--start %d --num 1", offset))
	return nil
}
