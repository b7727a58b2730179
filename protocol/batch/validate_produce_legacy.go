package batch

import "io"

// ValidateProducedLegacy validates the records of a Produce request of version 0 to 2: a message
// set of magic 0 or 1, which is converted to one batch of magic 2, or a batch of magic 2, which
// Kafka 3.9 also accepts in these versions. Validated.Batch is nil if the set has no complete
// entry; there is nothing to append then, and that is not an error. The errors are those of
// ValidateProduced.
//
// A set consists either of uncompressed entries of one magic, or of one wrapper message, whose
// value is a compressed set of such entries (KIP-31). Timestamps, keys and values are kept. The
// wrapper's key is dropped, as are all offsets, which the log assigns.
func ValidateProducedLegacy(set []byte, r *ValidationRules) (Validated, error) {
	first, rest, err := cutEntry(set)
	if err != nil {
		return Validated{}, err
	}
	if first == nil {
		return Validated{}, nil
	}
	if first[posMagic] == magicV2 {
		return ValidateProduced(set, r)
	}
	if err := r.checkEntrySize(first); err != nil {
		return Validated{}, err
	}
	m, err := messageSetEntry(first).parse()
	if err != nil {
		return Validated{}, err
	}
	if m.codec == None {
		return admitUncompressedSet(set, m.magic, r)
	}
	second, _, err := cutEntry(rest)
	if err != nil {
		return Validated{}, err
	}
	if second != nil {
		return Validated{}, invalidf("a compressed message must be the only entry in its message set")
	}
	return admitWrapper(&m, r)
}

func (r *ValidationRules) checkEntrySize(entry []byte) error {
	if r.MaxBytes > 0 && len(entry) > r.MaxBytes {
		return &TooLargeError{Size: len(entry), Max: r.MaxBytes}
	}
	return nil
}

// converter rewrites messages as records of one batch.
type converter struct {
	checker
	w *Builder
}

func newConverter(r *ValidationRules, source Codec) *converter {
	return &converter{
		bounds: r.bounds(), compacted: r.Compacted, content: r.Check,
		w: NewBuilder(BuilderOptions{
			Codec: r.storedCodec(source), Level: r.Level, MaxBytes: r.MaxBytes, LeaderEpoch: -1,
			LogAppendTime: r.LogAppendTime, AppendTime: r.Now,
		}),
	}
}

// add converts the next message. If the topic's rules reject the record, add notes that and
// continues, so that the final error can list all rejected records.
func (c *converter) add(m *legacyRecord) error {
	noKey := m.key == nil && c.compacted
	if noKey || !c.bounds.contains(m.timestamp) {
		c.reject(false, noKey, m.timestamp)
	} else if c.content != nil {
		if rejection := c.content.Check(m.key, m.value, nil); rejection != nil {
			if err := c.rejectContent(rejection); err != nil {
				return err
			}
		}
	}
	c.index++
	if c.rejectedCount > 0 {
		return nil
	}
	return c.w.Append(Record{Timestamp: m.timestamp, Key: m.key, Value: m.value})
}

func (c *converter) finish() (Validated, error) {
	defer c.w.Discard()
	if err := c.rejectedRecordsError(); err != nil {
		return Validated{}, err
	}
	n := c.w.Len()
	b, err := c.w.Build()
	if err != nil {
		return Validated{}, err
	}
	return Validated{Batch: b, Records: n, Rebuilt: true}, nil
}

// admitUncompressedSet rewrites a set of entries without a codec. A last entry that is not whole is
// ignored.
func admitUncompressedSet(set []byte, magic int8, r *ValidationRules) (Validated, error) {
	c := newConverter(r, None)
	defer c.w.Discard()
	for {
		e, rest, err := cutEntry(set)
		if err != nil {
			return Validated{}, err
		}
		if e == nil {
			return c.finish()
		}
		set = rest
		if err := r.checkEntrySize(e); err != nil {
			return Validated{}, err
		}
		m, err := parsePlain(e)
		if err != nil {
			return Validated{}, err
		}
		if m.magic != magic {
			return Validated{}, invalidf("message set has entries of magic %d and %d", magic, m.magic)
		}
		if m.codec != None {
			return Validated{}, invalidf("a compressed message must be the only entry in its message set")
		}
		if err := c.add(&m); err != nil {
			return Validated{}, err
		}
	}
}

func parsePlain(e []byte) (legacyRecord, error) {
	if e[posMagic] == magicV2 {
		return legacyRecord{}, invalidf("record batch follows messages of an older format")
	}
	return messageSetEntry(e).parse()
}

// admitWrapper rewrites the messages inside a compressed one.
func admitWrapper(wrapper *legacyRecord, r *ValidationRules) (Validated, error) {
	if wrapper.codec > LZ4 {
		return Validated{}, invalidf("message set of magic %d cannot be compressed with %s", wrapper.magic, wrapper.codec)
	}
	if wrapper.value == nil {
		return Validated{}, invalidf("compressed message has no value")
	}
	var s stream
	if err := s.openAs(wrapper.codec, wrapper.value, r.MaxDecompressedBytes, wrapper.magic == 0); err != nil {
		return Validated{}, err
	}
	defer s.close()
	s.maxTake, s.maxRecord = r.MaxRecordBytes, r.MaxDecompressedRecordBytes
	c := newConverter(r, wrapper.codec)
	defer c.w.Discard()
	for {
		e, err := s.takeEntry()
		if err == io.EOF {
			break
		}
		if err != nil {
			return Validated{}, err
		}
		m, err := parseInnerMessage(e, wrapper)
		if err != nil {
			return Validated{}, err
		}
		if err := c.add(&m); err != nil {
			return Validated{}, err
		}
	}
	if c.index == 0 {
		return Validated{}, invalidf("compressed message has no messages inside")
	}
	return c.finish()
}

// parseInnerMessage reads one message of a wrapper. Its offset is ignored: KIP-31 asks for 0, 1, 2
// ..., but kafka-node and old sarama send 0 throughout, and Kafka accepts that (KAFKA-9669).
func parseInnerMessage(e messageSetEntry, wrapper *legacyRecord) (legacyRecord, error) {
	m, err := parsePlain(e)
	if err != nil {
		return m, err
	}
	if m.magic != wrapper.magic {
		return m, invalidf("message of magic %d is inside a compressed one of magic %d", m.magic, wrapper.magic)
	}
	if m.codec != None {
		return m, invalidf("compressed messages are nested")
	}
	if wrapper.logAppend {
		m.timestamp = wrapper.timestamp
	}
	return m, nil
}
