package recordops

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/humanize"
)

// KeyEraser makes tombstones reach the records that they are meant to delete. Compaction compares
// bytes within one partition, whereas a user names a key as a search shows it, and knows neither
// the producers' serializer nor their partitioner. So one scan of the topic finds the stored keys
// that match, as in KeyQuery.matches, and each of them gets a tombstone with its own bytes in its
// own partition. A key that is given as binary data matches only those bytes.
//
// The caller passes each record to Add before it sends it. Once all are acknowledged, it calls
// FindExtraTombstones and writes the tombstones that it returns. Then it may continue with Add.
type KeyEraser struct {
	Client        ops.Client
	Codec         *Codec
	Topic         string
	MaxBatchBytes int  // of a decompressed batch; 0 for a default that suits a broker's memory
	NoAcks        bool // the offsets of the written records are unknown

	pending map[storedKey]*tombstone // the partition is -1 unless the user chose one
	// rewritten has the binary keys that got a value after a tombstone which could match them.
	rewritten map[string]bool
	copied    map[int32]int64 // how many records at the start of each partition are the caller's copies

	sampled, binaryKeys bool
}

// RecordOrigin describes how the user specified a record.
type RecordOrigin struct {
	ExplicitPartition bool // the user chose the partition, so no other partition gets a tombstone
	Copied            bool // the record copies a stored one, so other key encodings get no tombstone
	Encoded           bool // a schema encoded the key
}

type tombstone struct {
	RecordOrigin
	record *kgo.Record
	key    *KeyQuery
	held   bool // the tombstone was not sent as specified
}

// maxPendingKeys bounds the memory of a KeyEraser, which needs about 1 KiB for each key.
const maxPendingKeys = 1_000_000

// PendingTombstones returns how many tombstones wait for FindExtraTombstones, and whether that
// method must run before more records are added.
func (e *KeyEraser) PendingTombstones() (n int, full bool) {
	return len(e.pending), len(e.pending)+len(e.rewritten) >= maxPendingKeys
}

// Add reports whether the caller must send the record. It holds back a tombstone with a text key if
// the topic has binary keys, because the consumers' key deserializer would fail on that record.
func (e *KeyEraser) Add(ctx context.Context, r *kgo.Record, from RecordOrigin) (send bool) {
	if r.Key == nil || r.Value != nil && len(e.pending) == 0 {
		return true
	}
	id := storedKey{-1, string(r.Key)}
	if from.ExplicitPartition {
		id.partition = r.Partition
	}
	if r.Value != nil {
		delete(e.pending, id)
		if e.rewritten != nil && !IsText(r.Key) {
			e.rewritten[string(r.Key)] = true
		}
		return true
	}
	if e.pending == nil {
		e.pending = map[storedKey]*tombstone{}
	}
	isText := IsText(r.Key) && !from.Encoded && !from.Copied
	if e.rewritten == nil && (isText || from.Encoded && !from.Copied) {
		e.rewritten = map[string]bool{}
	}
	delete(e.rewritten, string(r.Key))
	t := &tombstone{RecordOrigin: from, record: r, held: isText && e.hasBinaryKeys(ctx)}
	e.pending[id] = t
	return !t.held
}

// hasBinaryKeys is based on a sample. If the topic cannot be read, FindExtraTombstones reports why.
func (e *KeyEraser) hasBinaryKeys(ctx context.Context) bool {
	if !e.sampled {
		e.sampled = true
		logs, err := logsWithID(ctx, e.Client, e.Topic)
		if err == nil && len(logs) > 0 && mayRead(ctx, e.Client, e.Topic) {
			sample, _ := sampleKeys(ctx, e.Client.Kafka, logs[0].ID, logs)
			e.binaryKeys = slices.ContainsFunc(sample, func(r *kgo.Record) bool { return !IsText(r.Key) })
		}
	}
	return e.binaryKeys
}

// RecordAck notes a record that was written. It may run concurrently with Add.
func (e *KeyEraser) RecordAck(r *kgo.Record, from RecordOrigin) {
	if !from.Copied || e.NoAcks || r.Offset != e.copied[r.Partition] {
		return
	}
	if e.copied == nil {
		e.copied = map[int32]int64{}
	}
	e.copied[r.Partition]++
}

// FindExtraTombstones scans the topic for the keys of the pending tombstones, and returns the
// additional tombstones, each with its partition. The caller must write them even if there is an
// error, which means that some records may remain. Each warning is a clause.
func (e *KeyEraser) FindExtraTombstones(ctx context.Context) (more []*kgo.Record, warnings []string, err error) {
	if len(e.pending) == 0 {
		return nil, nil, nil
	}
	defer func() { e.pending, e.rewritten = nil, nil }()
	logs, err := logsWithID(ctx, e.Client, e.Topic)
	hasOthers := func(g ops.LogRange) bool { return g.End > e.copied[g.Partition] }
	if err == nil && len(e.copied) > 0 && !slices.ContainsFunc(logs, hasOthers) {
		return nil, nil, nil // the topic contains only the caller's copies
	}
	if err == nil && !mayRead(ctx, e.Client, e.Topic) {
		err = operr.Wrap("it requires the Read permission", kerr.TopicAuthorizationFailed)
	}
	s := e.newKeySearch(ctx)
	if err == nil {
		all := scan{client: e.Client, maxBatchBytes: cmp.Or(e.MaxBatchBytes, maxScannedBatch), visit: s.visit}
		err = all.run(ctx, logs)
	}
	more, warnings, failure := s.outcome()
	if err != nil {
		return more, nil, operr.Wrap("records with these keys may remain, because the search of "+e.Topic+
			" did not finish", err)
	}
	return more, warnings, failure
}

// keySearch collects the stored keys that match the pending tombstones.
type keySearch struct {
	*KeyEraser
	view    LazyRecord
	byForm  map[string][]*tombstone // by each of KeyQuery.forms
	decodes bool                    // some tombstone can match a key that has a schema
	found   map[storedKey]*foundKey

	undecoded int64
	cause     error // of the first undecoded key
	// An 8-byte key can be both a number and a short key with a schema id. These record which of the
	// two kinds the topic's unambiguous keys have.
	hasNumbers, hasSchemas bool
}

type storedKey struct {
	partition int32
	bytes     string
}

func (a storedKey) compare(b storedKey) int {
	return cmp.Or(cmp.Compare(a.bytes, b.bytes), cmp.Compare(a.partition, b.partition))
}

// foundKey is a stored key that has at least one value.
type foundKey struct {
	matches    []match
	header     []byte // the header that names the key's schema, or nil
	recordName string // of the key's schema, if the key is a JSON object
	ambiguous  bool   // see hasNumbers
	erased     bool   // a tombstone follows the key's last value
}

type match struct {
	*tombstone
	decoded bool // the query matches the schema-decoded key, not the raw bytes
}

func (e *KeyEraser) newKeySearch(ctx context.Context) *keySearch {
	s := &keySearch{
		KeyEraser: e, view: LazyRecord{ctx: ctx, codec: e.Codec},
		byForm: map[string][]*tombstone{}, found: map[storedKey]*foundKey{},
	}
	for _, t := range e.pending {
		text := t.record.Key
		if t.Encoded {
			if doc := e.Codec.DecodeLazily(ctx, t.record).Key().JSON; doc != nil {
				text = UnquoteJSON(doc)
			}
		}
		t.key = NewKeyQuery(string(text))
		s.decodes = s.decodes || t.Encoded || IsText(text) && !t.Copied
		for _, form := range append(t.key.forms(), t.record.Key) {
			if list := s.byForm[string(form)]; !slices.Contains(list, t) {
				s.byForm[string(form)] = append(list, t)
			}
		}
	}
	return s
}

func (s *keySearch) visit(r *kgo.Record) {
	if r.Key == nil {
		return
	}
	f := s.found[storedKey{r.Partition, string(r.Key)}]
	switch {
	case r.Value == nil:
		if f != nil && !r.Attrs.IsTransactional() { // a transaction can abort
			f.erased = true
		}
	case f != nil:
		f.erased = f.erased && slices.ContainsFunc(f.matches, func(m match) bool { return s.precedes(m.tombstone, r) })
	case !s.rewritten[string(r.Key)]:
		s.examine(r)
	}
}

// precedes reports whether t was written before r, with the same key and in the same partition.
// Such a record is a new value of the key, which stays.
func (s *keySearch) precedes(t *tombstone, r *kgo.Record) bool {
	own := t.record
	return !t.held && !s.NoAcks && own.Partition == r.Partition && own.Offset < r.Offset && bytes.Equal(own.Key, r.Key)
}

// examine compares the first value of a stored key with the tombstones.
func (s *keySearch) examine(r *kgo.Record) {
	var matches []match
	for _, t := range s.byForm[string(r.Key)] {
		if !s.precedes(t, r) {
			matches = append(matches, match{tombstone: t})
		}
	}
	key := &KeyOrValue{Raw: r.Key}
	if s.decodes {
		s.view = LazyRecord{ctx: s.view.ctx, codec: s.Codec, record: r}
		key = s.view.Key()
	}
	if key.Err != nil && matches == nil {
		s.undecoded++
		if s.cause == nil {
			s.cause = fmt.Errorf("partition %d, offset %d: %w", r.Partition, r.Offset, key.Err)
		}
	}
	_, isNumber := key.AsInt64()
	ambiguous := key.JSON != nil && isLong(r.Key) && !key.by.inHeader && !key.by.unframed
	s.hasNumbers, s.hasSchemas = s.hasNumbers || isNumber, s.hasSchemas || key.JSON != nil && !ambiguous
	for _, form := range decodedForms(key.JSON) {
		for _, t := range s.byForm[string(form)] {
			m := match{t, true}
			if !bytes.Equal(t.record.Key, r.Key) && t.key.matches(&s.view) && !slices.Contains(matches, m) {
				matches = append(matches, m)
			}
		}
	}
	if matches == nil {
		return
	}
	f := &foundKey{matches: matches, header: slices.Clone(keyPart.headerIn(r)), ambiguous: ambiguous}
	if bytes.HasPrefix(key.JSON, []byte("{")) {
		f.recordName = cmp.Or(key.by.message, key.by.schema.RecordName(nil))
	}
	s.found[storedKey{r.Partition, string(r.Key)}] = f
}

// keysOf returns the stored keys that each tombstone names, in a stable order. It also returns the
// tombstones that may name several different keys.
func (s *keySearch) keysOf() (keys map[*tombstone][]storedKey, unclear map[*tombstone]bool) {
	keys, unclear = map[*tombstone][]storedKey{}, map[*tombstone]bool{}
	recordNames := map[*tombstone]string{}
	for _, at := range slices.SortedFunc(maps.Keys(s.found), storedKey.compare) {
		f := s.found[at]
		for _, m := range f.matches {
			t := m.tombstone
			if f.ambiguous && at.bytes != string(t.record.Key) {
				if s.hasNumbers && s.hasSchemas {
					unclear[t] = true
				} else if m.decoded == s.hasNumbers {
					continue
				}
			}
			recordNames[t] = cmp.Or(recordNames[t], f.recordName)
			if f.recordName != "" && f.recordName != recordNames[t] {
				unclear[t] = true
			}
			keys[t] = append(keys[t], at)
		}
	}
	return keys, unclear
}

func (s *keySearch) outcome() (more []*kgo.Record, warnings []string, err error) {
	keys, unclear := s.keysOf()
	var absent, spared, missed, ambiguous []string
	written := map[storedKey]bool{}
	for _, id := range slices.SortedFunc(maps.Keys(s.pending), storedKey.compare) {
		t := s.pending[id]
		reached, left := false, false
		for _, at := range keys[t] {
			f, exact := s.found[at], at.bytes == string(t.record.Key)
			switch {
			case f.erased || written[at]:
				reached = true
			case !exact && (t.Copied || unclear[t]), t.ExplicitPartition && at.partition != t.record.Partition:
				left = true
			default:
				reached, written[at] = true, true
				more = append(more, s.tombstoneFor(at, t))
			}
		}
		name := string(t.key.text)
		switch {
		case left && unclear[t] && !t.Copied:
			ambiguous = append(ambiguous, name)
		case left && !reached:
			missed = append(missed, name)
		case left:
			spared = append(spared, name)
		case !reached:
			absent = append(absent, name)
		}
	}
	const elsewhere = "records in another partition or with another encoding than the input specifies"
	if spared != nil {
		warnings = append(warnings, fmt.Sprintf("%s remain for %s", elsewhere, listKeys(spared)))
	}
	if absent != nil && s.cause == nil {
		warnings = append(warnings, fmt.Sprintf("nothing to erase: %s has no values for %s", s.Topic, listKeys(absent)))
	}
	switch {
	case s.cause != nil:
		err = &operr.Error{
			Kind: operr.KindPrecondition,
			Text: fmt.Sprintf("records with these keys may remain, because the keys of %s could not be decoded: %s",
				humanize.Count(s.undecoded, "record"), s.cause),
			Advice: "specify the topic's schema registry with --registry, or the stored bytes with --key-enc hex",
		}
	case ambiguous != nil:
		err = &operr.Error{
			Kind: operr.KindPrecondition,
			Text: "records remain, because stored keys of different types match " + listKeys(ambiguous),
			Advice: "list the stored bytes with `kctl consume TOPIC --key KEY -o hex`, and specify them with " +
				"--key-enc hex",
		}
	case missed != nil:
		err = &operr.Error{
			Kind:   operr.KindPrecondition,
			Text:   fmt.Sprintf("nothing was erased for %s: the topic has only %s", listKeys(missed), elsewhere),
			Advice: "use --tombstone, and do not specify a partition",
		}
	}
	return more, warnings, err
}

// tombstoneFor returns t with the bytes, the partition and the schema header of a stored key.
func (s *keySearch) tombstoneFor(key storedKey, t *tombstone) *kgo.Record {
	r := &kgo.Record{
		Topic: s.Topic, Partition: key.partition, Key: []byte(key.bytes),
		Headers: slices.Clone(t.record.Headers), Timestamp: t.record.Timestamp,
	}
	keyPart.dropHeader(r)
	if header := s.found[key].header; header != nil {
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: keyPart.header, Value: header})
	}
	return r
}

func listKeys(keys []string) string {
	const listed = 10
	var quoted []string
	for _, key := range keys[:min(len(keys), listed)] {
		quoted = append(quoted, fmt.Sprintf("%#.100q", key))
	}
	if len(keys) > listed {
		quoted = append(quoted, "...")
	}
	return fmt.Sprintf("%s (%s)", humanize.Count(len(keys), "key"), strings.Join(quoted, ", "))
}
