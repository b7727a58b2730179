package kafkatools

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/recordio"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/util/textfile"
)

func consoleProducerTool(*ui.Session) Tool {
	return Tool{
		name: "kafka-console-producer", usage: "produce one record for each line of stdin (Kafka-compatible)",
		options: commonOptions(
			toolOption{"broker-list", valueOption, "`HOST:PORT`; same as --bootstrap-server"},
			toolOption{"topic", valueOption, "`TOPIC` to write to"},
			toolOption{
				"reader-property", valueOption,
				"`KEY=VALUE`: parse.key, key.separator, parse.headers, headers.delimiter, headers.separator, headers.key.separator, " +
					"null.marker, ignore.error",
			},
			toolOption{"property", valueOption, "`KEY=VALUE`; same as --reader-property"},
			toolOption{"reader-config", valueOption, "`FILE` of reader properties"},
			toolOption{"producer-property", listOption, "producer property as `KEY=VALUE`"},
			toolOption{"command-property", listOption, "producer property as `KEY=VALUE`"},
			toolOption{"producer.config", valueOption, "producer properties `FILE`"},
			toolOption{"request-required-acks", valueOption, "`ACKS`: all, 1 or 0"},
			toolOption{"compression-codec", optionalOption, "`CODEC`: none, gzip (default), snappy, lz4, zstd"},
			toolOption{"sync", switchOption, "wait for each record to be acknowledged"},
			toolOption{"batch-size", valueOption, "`N` bytes, accepted without effect"},
			toolOption{"timeout", valueOption, "`MILLISECONDS` to wait for more records before sending a batch"},
			toolOption{"message-send-max-retries", valueOption, "`N` retries, accepted without effect"},
			toolOption{"retry-backoff-ms", valueOption, "accepted without effect"},
			toolOption{"request-timeout-ms", valueOption, "accepted without effect"},
			toolOption{"metadata-expiry-ms", valueOption, "accepted without effect"},
			toolOption{"max-block-ms", valueOption, "accepted without effect"},
			toolOption{"max-memory-bytes", valueOption, "accepted without effect"},
			toolOption{"max-partition-memory-bytes", valueOption, "accepted without effect"},
			toolOption{"socket-buffer-size", valueOption, "accepted without effect"},
			toolOption{"line-reader", valueOption, "reader `CLASS`; only Kafka's LineMessageReader is supported"},
		),
		examples: []string{
			"kctl kafka-console-producer --bootstrap-server localhost:9092 --topic orders",
			"kctl kafka-console-producer --bootstrap-server localhost:9092 --topic orders --reader-property parse.key=true --reader-property " +
				"key.separator=:",
		},
		run: runConsoleProducer,
	}
}

func runConsoleProducer(a *toolCall) error {
	props, err := a.readProperties(a.value("reader-config"), "property", "reader-property")
	if err != nil {
		return err
	}
	read := newConsoleReader(textfile.NewUTF8Reader(a.s.Stdin()), props, a.s)
	a.warnOfUnusedProperties(props)
	if class := a.value("line-reader"); class != "" && className(class) != "LineMessageReader" {
		a.warnOfClass("--line-reader", class)
	}
	options := properties{"acks": a.value("request-required-acks"), "linger.ms": a.value("timeout")}
	if a.has("compression-codec") {
		options["compression.type"] = cmp.Or(a.value("compression-codec"), "gzip")
	}
	rest, err := a.clientProperties(admin.ConsumerProperties, options)
	if err != nil {
		return err
	}
	p, err := a.producer(rest)
	if err != nil {
		return err
	}
	defer p.Close()
	return errors.Join(sendLines(a, read, p), p.Flush())
}

// sendLines produces a record for each input line. Like Kafka's tool, it continues after a record
// has failed, unless --sync is given.
func sendLines(a *toolCall, read *consoleReader, p *recordio.Producer) error {
	oneByOne, outcome := a.has("sync"), make(chan error, 1)
	for n := 1; ; n++ {
		if a.s.InTTY {
			fmt.Fprint(a.s.Stderr, ">")
		}
		r, err := read.next(n)
		err = cmp.Or(a.ctx.Err(), err) // an interrupt may have cut the line short
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		if n == 1 { // without input, no topic is created
			_, _ = p.PrepareTopic(true) // the records fail with the same error
		}
		p.ResumeAfterTimeout()
		p.Send(r, func(r *kgo.Record, err error) {
			if err != nil {
				a.s.Info("ERROR Error when sending message to topic %s: %s (line %d)", r.Topic, kafkaText(err), n)
			}
			if oneByOne {
				outcome <- err
			}
		})
		if oneByOne {
			if err := cmp.Or(p.Flush(), <-outcome); err != nil {
				return err
			}
		}
	}
}

// consoleReader parses the console producer's input lines into records. A line has the form
// [headers TAB] [key TAB] value.
type consoleReader struct {
	in                                 *bufio.Reader
	parseKey, parseHeaders, ignore     bool
	keySep, headersSep, headerSep, hkv string
	null                               string
	hasNull                            bool
	afterCR                            bool // the last line ended with CR, so a following LF is skipped
	warn                               textfile.WarnFunc
}

func newConsoleReader(in io.Reader, p properties, s *ui.Session) *consoleReader {
	parses := map[string]bool{"key": p.takeSwitch("parse.key", false), "headers": p.takeSwitch("parse.headers", false)}
	separator := func(name, otherwise string) string {
		if part, _, _ := strings.Cut(name, "."); p[name] != "" && !parses[part] {
			s.Warn("the property %s has no effect without parse.%s=true", name, part)
		}
		return cmp.Or(p.take(name, ""), otherwise)
	}
	_, hasNull := p["null.marker"]
	return &consoleReader{
		in: bufio.NewReader(in), warn: s.WarnFuncFor("-"), ignore: p.takeSwitch("ignore.error", false),
		parseKey: parses["key"], parseHeaders: parses["headers"],
		keySep: separator("key.separator", "\t"), headersSep: separator("headers.delimiter", "\t"),
		headerSep: separator("headers.separator", ","), hkv: separator("headers.key.separator", ":"),
		null: p.take("null.marker", ""), hasNull: hasNull,
	}
}

// readLine ends a line at LF, CR or CRLF, as Kafka's tool does. It does not wait for the
// byte after a CR, which would hold back the record until the next one is typed.
func (c *consoleReader) readLine() (line []byte, _ error) {
	for len(line) <= recordio.MaxInputRecordBytes {
		if _, err := c.in.Peek(1); errors.Is(err, io.EOF) && len(line) > 0 {
			return line, nil
		} else if err != nil {
			return nil, err
		}
		part, _ := c.in.Peek(c.in.Buffered()) // Peek and Discard cannot fail for buffered bytes
		end := bytes.IndexAny(part, "\r\n")
		restOfCRLF := c.afterCR && part[0] == '\n'
		c.afterCR = end >= 0 && part[end] == '\r'
		if end < 0 {
			line = append(line, part...)
			_, _ = c.in.Discard(len(part))
			continue
		}
		line = append(line, part[:end]...)
		_, _ = c.in.Discard(end + 1)
		if !restOfCRLF {
			return line, nil
		}
	}
	return nil, toolError("A line of the input is longer than %d bytes", recordio.MaxInputRecordBytes)
}

func (c *consoleReader) next(n int) (*kgo.Record, error) {
	raw, err := c.readLine()
	if err != nil {
		return nil, err
	}
	recordio.WarnOfByteOrderMark(raw, n, c.warn)
	line := string(raw)
	r := &kgo.Record{}
	if c.parseHeaders {
		head, rest, ok := strings.Cut(line, c.headersSep)
		switch {
		case ok:
			line = rest
			if r.Headers, err = c.splitHeaders(head, n); err != nil {
				return nil, err
			}
		case !c.ignore:
			return nil, toolError("No header delimiter found on line number %d: '%s'", n, line)
		}
	}
	if c.parseKey {
		key, rest, ok := strings.Cut(line, c.keySep)
		switch {
		case ok:
			line = rest
			r.Key = c.bytes(key)
		case !c.ignore:
			return nil, toolError("No key separator found on line number %d: '%s'", n, line)
		}
	}
	r.Value = c.bytes(line)
	return r, nil
}

func (c *consoleReader) bytes(s string) []byte {
	if c.hasNull && s == c.null {
		return nil
	}
	return []byte(s)
}

func (c *consoleReader) splitHeaders(text string, n int) ([]kgo.RecordHeader, error) {
	if c.hasNull && text == c.null {
		return nil, nil
	}
	var out []kgo.RecordHeader
	for h := range strings.SplitSeq(text, c.headerSep) {
		key, value, ok := strings.Cut(h, c.hkv)
		if !ok && !c.ignore {
			return nil, toolError("No header key separator found in pair '%s' on line number %d", h, n)
		}
		header := kgo.RecordHeader{Key: key}
		if ok {
			header.Value = c.bytes(value)
		}
		out = append(out, header)
	}
	return out, nil
}
