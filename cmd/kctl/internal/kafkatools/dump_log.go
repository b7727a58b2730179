package kafkatools

import (
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/recordio"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/inspect"
)

func dumpLogTool() Tool {
	const noDecoders = "kctl cannot run Java decoders; keys and values are printed as text"
	return Tool{
		name: "kafka-dump-log", usage: "print segments, indexes and producer snapshots (Kafka-compatible)",
		about: "Compatible with the Apache Kafka tool of the same name, but exits with 1 if a file is corrupt.\n\n" +
			"The output omits the last stable offset of aborted transactions, the last batch of each producer, and " +
			"the subscriptions and assignments of group members.",
		options: []toolOption{
			{"files", valueOption, "`FILES` to print, separated by commas"},
			{"deep-iteration", switchOption, "print one line per record"},
			{"print-data-log", switchOption, "print one line per record, including its key and value"},
			{"skip-record-metadata", switchOption, "print only keys and values in record lines"},
			{"offsets-decoder", switchOption, "decode the records of __consumer_offsets"},
			{"max-bytes", valueOption, "stop after `N` bytes of a segment"},
			{"index-sanity-check", switchOption, "check the format of an index without printing its entries"},
			{"verify-index-only", unsupportedOption, "use kctl storage verify"},
			{"cluster-metadata-decoder", unsupportedOption, "Karst's metadata log is not in Kafka's format"},
			{"transaction-log-decoder", unsupportedOption, "Karst stores transactions in its metadata log; use kafka-transactions"},
			{"max-message-size", valueOption, "`BYTES`, accepted without effect"},
			{"remote-log-metadata-decoder", unsupportedOption, "Karst does not use a metadata topic for tiered storage"},
			{"share-group-state-decoder", unsupportedOption, "use kafka-share-groups --describe"},
			{"key-decoder-class", unsupportedOption, noDecoders},
			{"value-decoder-class", unsupportedOption, noDecoders},
		},
		examples: []string{
			"kctl kafka-dump-log --files karst-data/log/orders-0/00000000000000000000.log",
			"kctl kafka-dump-log --files karst-data/log/orders-0/00000000000000000000.log --print-data-log",
		},
		run: func(a *toolCall) error {
			limit, err := a.int("max-bytes", math.MaxInt)
			if err != nil {
				return err
			}
			d := &javaDump{
				toolCall: a, maxBytes: int64(limit), reader: batch.NewReader(recordio.MaxDecompressedBatchBytes),
				data: a.has("print-data-log") || a.has("offsets-decoder"),
			}
			defer d.reader.Close()
			return exit.ForEach(a.commaList("files"), func(file string) error { return exit.Wrap(file, d.file(file)) })
		},
	}
}

// javaDump prints files in the format of Kafka's DumpLogSegments.
type javaDump struct {
	*toolCall
	maxBytes int64
	data     bool // print keys and values
	reader   *batch.Reader
}

var errDumpedEnough = errors.New("--max-bytes reached")

func (d *javaDump) file(path string) error {
	d.print("Dumping %s", path)
	name, kind, _ := strings.Cut(filepath.Base(path), ".")
	if base, err := strconv.ParseInt(name, 10, 64); err == nil && kind == "log" {
		d.print("Log starting offset: %d", base)
	}
	checkOnly := d.has("index-sanity-check") && (kind == "index" || kind == "timeindex")
	var corruption error
	entries := 0
	err := inspect.Dump(vfs.OS(), path, func(e inspect.DumpEntry) error {
		if e.Batch != nil && e.Pos+int64(e.Batch.Size()) > d.maxBytes {
			return errDumpedEnough
		}
		entries++
		if corruption == nil {
			corruption = e.Err
		}
		if checkOnly {
			return nil
		}
		return d.entry(e)
	})
	switch {
	case err != nil && !errors.Is(err, errDumpedEnough):
		return err
	case entries == 0 && kind == "index":
		d.print("%s is empty.", path)
	case checkOnly && corruption == nil:
		d.print("%s passed sanity check.", path)
	}
	return corruption
}

func (d *javaDump) entry(e inspect.DumpEntry) error {
	switch {
	case e.Batch != nil:
		return d.batch(e)
	case e.Offset != nil:
		d.print("offset: %d position: %d", e.Offset.Offset, e.Offset.Position)
	case e.Time != nil:
		d.print("timestamp: %d offset: %d", e.Time.Timestamp, e.Time.Offset)
	case e.Aborted != nil:
		d.print("version: 0 producerId: %d firstOffset: %d lastOffset: %d", e.Aborted.ProducerID, e.Aborted.First, e.Aborted.Last)
	case e.Producer != nil:
		p := e.Producer
		d.print("producerId: %d producerEpoch: %d coordinatorEpoch: %d currentTxnFirstOffset: %s lastTimestamp: %d",
			p.ID, p.Epoch, p.CoordinatorEpoch, optionalLong(p.TxnFirst, p.TxnFirst >= 0), p.LastTimestamp)
	case e.Err == nil:
		return toolError("not a segment, index or snapshot file; use `kctl log dump` to read it")
	}
	return nil
}

func optionalLong(n int64, present bool) string {
	if !present {
		return "OptionalLong.empty"
	}
	return fmt.Sprintf("OptionalLong[%d]", n)
}

func timestampKind(b batch.Batch) string {
	if b.LogAppendTime() {
		return "LogAppendTime"
	}
	return "CreateTime"
}

func (d *javaDump) batch(e inspect.DumpEntry) error {
	b := e.Batch
	d.print("baseOffset: %d lastOffset: %d count: %d baseSequence: %d lastSequence: %d producerId: %d producerEpoch: %d "+
		"partitionLeaderEpoch: %d isTransactional: %t isControl: %t deleteHorizonMs: %s "+
		"position: %d %s: %d size: %d magic: %d compresscodec: %s crc: %d isvalid: %t",
		b.BaseOffset(), b.LastOffset(), b.RecordCount(), b.BaseSequence(), b.LastSequence(), b.ProducerID(), b.ProducerEpoch(),
		b.LeaderEpoch(), b.Transactional(), b.Control(), optionalLong(b.DeleteHorizon()),
		e.Pos, timestampKind(b), b.MaxTimestamp(), b.Size(), b.Magic(), b.Codec(), b.CRC(), e.Err == nil)
	if e.Err != nil || b.RecordCount() == 0 || !d.data && !d.has("deep-iteration") {
		return nil
	}
	if err := d.reader.Reset(b); err != nil {
		return err
	}
	for d.reader.Next() {
		r, line := d.reader.Record(), ""
		if !d.has("skip-record-metadata") {
			line = recordMetadata(b, r)
		}
		if d.data && !b.Control() {
			line += d.recordData(r.Key, r.Value)
		}
		if line != "" {
			line = "|" + line
		}
		d.print("%s", line)
	}
	return d.reader.Err()
}

func recordMetadata(b batch.Batch, r *batch.Record) string {
	size := func(p []byte) int {
		if p == nil {
			return -1
		}
		return len(p)
	}
	sequence := int64(b.BaseSequence())
	if sequence >= 0 {
		sequence = (sequence + r.Offset - b.BaseOffset()) & math.MaxInt32
	}
	var headers []string
	for _, h := range r.Headers {
		headers = append(headers, string(h.Key))
	}
	line := fmt.Sprintf(" offset: %d %s: %d keySize: %d valueSize: %d sequence: %d headerKeys: [%s]",
		r.Offset, timestampKind(b), r.Timestamp, size(r.Key), size(r.Value), sequence, strings.Join(headers, ","))
	if !b.Control() {
		return line
	}
	switch kind, epoch, err := batch.ParseControl(b); {
	case err == nil && kind == batch.ControlCommit:
		line += fmt.Sprint(" endTxnMarker: COMMIT coordinatorEpoch: ", epoch)
	case err == nil && kind == batch.ControlAbort:
		line += fmt.Sprint(" endTxnMarker: ABORT coordinatorEpoch: ", epoch)
	}
	return line
}

func (d *javaDump) recordData(key, value []byte) (line string) {
	if d.has("offsets-decoder") {
		key, value = groupRecordJSON(key, value)
	}
	if key != nil {
		line += " key: " + string(key)
	}
	if value != nil {
		line += " payload: " + string(value)
	}
	return line
}

// groupRecordJSON decodes a record of __consumer_offsets: an offset, or a generation of a classic group.
func groupRecordJSON(key, value []byte) (keyText, valueText []byte) {
	var offset kmsg.OffsetCommitKey
	var group kmsg.GroupMetadataKey
	var err error
	switch {
	case offset.ReadFrom(key) == nil && offset.Version < 2:
		keyText = versionedJSON("type", offset.Version, output.OrderedObject{
			{Key: "group", Value: offset.Group}, {Key: "topic", Value: offset.Topic}, {Key: "partition", Value: offset.Partition},
		})
		valueText, err = committedOffsetJSON(value)
	case group.ReadFrom(key) == nil && group.Version == 2:
		keyText = versionedJSON("type", group.Version, output.OrderedObject{{Key: "group", Value: group.Group}})
		valueText, err = generationJSON(value)
	default:
		return []byte("Unknown record type, skipping."), nil
	}
	if value == nil {
		return keyText, []byte("<DELETE>")
	}
	if err != nil {
		return keyText, []byte("Error, skipping: " + err.Error())
	}
	return keyText, valueText
}

func versionedJSON(name string, version int16, data output.OrderedObject) []byte {
	// strings and integers always encode
	text, _ := output.MarshalJSONUnescaped(output.OrderedObject{{Key: name, Value: fmt.Sprint(version)}, {Key: "data", Value: data}})
	return text
}

func committedOffsetJSON(value []byte) ([]byte, error) {
	v := kmsg.OffsetCommitValue{LeaderEpoch: -1}
	err := v.ReadFrom(value)
	data := output.OrderedObject{
		{Key: "offset", Value: v.Offset},
		{Key: "leaderEpoch", Value: v.LeaderEpoch},
		{Key: "metadata", Value: v.Metadata},
		{Key: "commitTimestamp", Value: v.CommitTimestamp},
	}
	if id := uuid.UUID(v.TopicID); !id.IsZero() {
		data = append(data, output.Field{Key: "topicId", Value: id.String()})
	}
	return versionedJSON("version", v.Version, data), err
}

func generationJSON(value []byte) ([]byte, error) {
	var v kmsg.GroupMetadataValue
	err := v.ReadFrom(value)
	members := []output.OrderedObject{}
	for _, m := range v.Members {
		members = append(members, output.OrderedObject{
			{Key: "memberId", Value: m.MemberID},
			{Key: "groupInstanceId", Value: m.InstanceID},
			{Key: "clientId", Value: m.ClientID},
			{Key: "clientHost", Value: m.ClientHost},
			{Key: "rebalanceTimeout", Value: m.RebalanceTimeoutMillis},
			{Key: "sessionTimeout", Value: m.SessionTimeoutMillis},
		})
	}
	return versionedJSON("version", v.Version, output.OrderedObject{
		{Key: "protocolType", Value: v.ProtocolType},
		{Key: "generation", Value: v.Generation},
		{Key: "protocol", Value: v.Protocol},
		{Key: "leader", Value: v.Leader},
		{Key: "currentStateTimestamp", Value: v.CurrentStateTimestamp},
		{Key: "members", Value: members},
	}), err
}
