package metadata

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"io"

	"google.golang.org/protobuf/proto"

	"github.com/karstlog/karst/internal/util/radix"
)

// A snapshot is a serialized image: a magic string, followed by protobuf records, each prefixed
// with its length as a varint. The records are a header, the brokers, the reserved broker ids, the
// topics, the settings, the transactions, the security records, the mirrors, the archive pointers,
// the restore, and an end record. The end record has the number of records, a CRC-32C of all bytes
// before it and the image's checksum, and the reader verifies all three. It also holds
// UnsyncedTxns.
const (
	snapshotMagic   = "KRSTMETA"
	snapshotVersion = 1
	maxRecordBytes  = 256 << 20 // one topic with some millions of partitions
)

// WriteSnapshot writes the image.
func (im *Image) WriteSnapshot(w io.Writer) error {
	s := &snapshotWriter{w: bufio.NewWriterSize(w, 64<<10), crc: crc32.New(crc32.MakeTable(crc32.Castagnoli))}
	s.write([]byte(snapshotMagic))
	s.writeRecord(&PbSnapshotRecord{Kind: &PbSnapshotRecord_Header{&PbHeader{
		Version: snapshotVersion, Index: im.index, ClusterId: im.clusterID[:], NextProducerId: im.nextProducerID,
		NextBrokerId: int32(im.nextBrokerID), LocalIdsBelow: im.ingests.localIDsBelow,
		DeletedEpoch: int32(im.ingests.deletedEpoch),
	}}})
	for _, b := range im.brokers {
		s.writeRecord(&PbSnapshotRecord{Kind: &PbSnapshotRecord_Broker{brokerToProto(b)}})
	}
	for _, a := range im.reservations {
		s.writeRecord(&PbSnapshotRecord{
			Kind: &PbSnapshotRecord_Allotment{&PbAllotment{Request: a.request[:], Id: int32(a.id)}},
		})
	}
	for t := range im.Topics() {
		s.writeRecord(&PbSnapshotRecord{Kind: &PbSnapshotRecord_Topic{topicToProto(t)}})
	}
	for c := range radix.Values(im.configs) {
		s.writeRecord(&PbSnapshotRecord{Kind: &PbSnapshotRecord_ConfigSet{&PbConfigSet{
			Type: int32(c.resource.Type), Name: c.resource.Name, Configs: configsToProto(c.values), Version: c.version,
		}}})
	}
	for t := range im.Txns() {
		s.writeRecord(&PbSnapshotRecord{Kind: &PbSnapshotRecord_Txn{txnToProto(t)}})
	}
	s.writeSecurity(im.security)
	s.writeMirrors(im.mirrors)
	s.writeArchives(im.archives)
	s.writeRestore(im.restore)
	end := &PbEnd{Records: s.records, Crc: s.crc.Sum32(), Checksum: im.checksum}
	s.err = firstError(s.err, im.unsynced.encodeInto(end))
	s.writeRecord(&PbSnapshotRecord{Kind: &PbSnapshotRecord_End{end}})
	if s.err != nil {
		return fmt.Errorf("write metadata snapshot: %w", s.err)
	}
	return nil
}

// snapshotWriter writes the records of a snapshot, and keeps the first write error.
type snapshotWriter struct {
	w       *bufio.Writer
	crc     hash.Hash32
	records uint64
	buf     []byte
	err     error
}

func (s *snapshotWriter) write(b []byte) {
	if s.err != nil {
		return
	}
	s.crc.Write(b)
	_, s.err = s.w.Write(b)
}

func (s *snapshotWriter) writeRecord(r *PbSnapshotRecord) {
	o := proto.MarshalOptions{Deterministic: true}
	s.buf = binary.AppendUvarint(s.buf[:0], uint64(o.Size(r)))
	buf, err := o.MarshalAppend(s.buf, r)
	if err != nil {
		s.err = err
		return
	}
	s.buf = buf
	s.write(s.buf)
	s.records++
	if _, end := r.Kind.(*PbSnapshotRecord_End); end && s.err == nil {
		s.err = s.w.Flush()
	}
}

func topicToProto(t *Topic) *PbTopic {
	p := &PbTopic{Id: t.ID[:], Name: t.Name, Partitions: make([]*PbPartition, len(t.Partitions))}
	for i := range t.Partitions {
		x := &t.Partitions[i]
		p.Partitions[i] = &PbPartition{
			Replicas: brokerIDs[int32](x.Replicas), Isr: brokerIDs[int32](x.ISR), Elr: brokerIDs[int32](x.ELR),
			Adding: brokerIDs[int32](x.Adding), Removing: brokerIDs[int32](x.Removing), Leader: int32(x.Leader),
			LeaderEpoch: int32(x.LeaderEpoch), PartitionEpoch: int32(x.PartitionEpoch),
			LastKnown: brokerIDs[int32](x.LastKnown), Unproven: x.Unverified, Copy: ingestToProto(x.Ingest),
			RewindEpoch: int32(x.Rewind.Epoch), RewindPrevious: int32(x.Rewind.Previous), RewindTo: x.Rewind.To,
		}
	}
	return p
}

// ReadSnapshot reads an image. It returns a *CorruptError unless the stream is exactly what
// WriteSnapshot wrote. Other errors come from the reader.
func ReadSnapshot(r io.Reader) (*Image, error) {
	s := &snapshotReader{
		r: bufio.NewReaderSize(r, 64<<10), crc: crc32.New(crc32.MakeTable(crc32.Castagnoli)), im: EmptyImage(),
	}
	im, err := s.read()
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return nil, &CorruptError{"the snapshot is truncated"}
	}
	return im, err
}

type snapshotReader struct {
	r       *bufio.Reader
	crc     hash.Hash32
	records uint64
	body    bytes.Buffer
	im      *Image
}

func (s *snapshotReader) read() (*Image, error) {
	magic := make([]byte, len(snapshotMagic))
	if _, err := io.ReadFull(s.r, magic); err != nil {
		return nil, err
	}
	if string(magic) != snapshotMagic {
		return nil, &CorruptError{"not a metadata snapshot"}
	}
	s.crc.Write(magic)
	for {
		sum := s.crc.Sum32()
		rec, err := s.nextRecord()
		if err != nil {
			return nil, err
		}
		if end, ok := rec.Kind.(*PbSnapshotRecord_End); ok {
			return s.im, s.readEndRecord(end.End, sum)
		}
		if err := s.applyRecord(rec); err != nil {
			return nil, err
		}
		s.records++
	}
}

// readRecordLength reads a varint. binary.ReadUvarint does not distinguish an overflow from a read
// error.
func (s *snapshotReader) readRecordLength() (uint64, error) {
	var b [binary.MaxVarintLen64]byte
	for i := range b {
		c, err := s.r.ReadByte()
		if err != nil {
			return 0, err
		}
		b[i] = c
		if c < 0x80 {
			if n, size := binary.Uvarint(b[:i+1]); size > 0 {
				return n, nil
			}
			break
		}
	}
	return 0, &CorruptError{"a snapshot record has an invalid length"}
}

// nextRecord reads one record. Memory grows with the bytes read, not with the declared length.
func (s *snapshotReader) nextRecord() (*PbSnapshotRecord, error) {
	size, err := s.readRecordLength()
	if err != nil {
		return nil, err
	}
	if size > maxRecordBytes {
		return nil, &CorruptError{fmt.Sprintf("a snapshot record of %d bytes exceeds the maximum size", size)}
	}
	s.crc.Write(binary.AppendUvarint(nil, size))
	s.body.Reset()
	if _, err := io.CopyN(&s.body, s.r, int64(size)); err != nil {
		return nil, err
	}
	s.crc.Write(s.body.Bytes())
	rec := &PbSnapshotRecord{}
	if err := proto.Unmarshal(s.body.Bytes(), rec); err != nil {
		return nil, &CorruptError{"cannot decode a snapshot record: " + err.Error()}
	}
	return rec, rejectUnknownFields(rec)
}

func (s *snapshotReader) applyRecord(rec *PbSnapshotRecord) error {
	if _, header := rec.Kind.(*PbSnapshotRecord_Header); header != (s.records == 0) {
		return &CorruptError{"the snapshot header is not the first record"}
	}
	switch k := rec.Kind.(type) {
	case *PbSnapshotRecord_Header:
		return s.readHeader(k.Header)
	case *PbSnapshotRecord_Broker:
		return s.readBroker(k.Broker)
	case *PbSnapshotRecord_Topic:
		return s.readTopic(k.Topic)
	case *PbSnapshotRecord_ConfigSet:
		return s.readConfigSet(k.ConfigSet)
	case *PbSnapshotRecord_Allotment:
		return s.readReservedBrokerID(k.Allotment)
	case *PbSnapshotRecord_Txn:
		return s.readTxn(k.Txn)
	case *PbSnapshotRecord_Features:
		return s.readFeatures(k.Features)
	case *PbSnapshotRecord_Security:
		return s.readSecurityRecord(k.Security)
	case *PbSnapshotRecord_Mirror:
		return s.readMirror(k.Mirror)
	case *PbSnapshotRecord_MirrorPast:
		return s.readMirrorHistory(k.MirrorPast)
	case *PbSnapshotRecord_Restore:
		return s.readRestore(k.Restore)
	case *PbSnapshotRecord_Claim:
		return s.readStoreOwnership(k.Claim)
	case *PbSnapshotRecord_Pointers:
		return s.readArchivePointers(k.Pointers)
	}
	return &CorruptError{"unknown type of snapshot record"}
}

func (s *snapshotReader) readHeader(h *PbHeader) error {
	if h.GetVersion() != snapshotVersion {
		return &CorruptError{fmt.Sprintf("unsupported snapshot version %d", h.GetVersion())}
	}
	id, err := idFromProto(h.GetClusterId())
	if err != nil {
		return err
	}
	s.im.index, s.im.clusterID, s.im.nextProducerID = h.GetIndex(), id, h.GetNextProducerId()
	s.im.nextBrokerID = BrokerID(h.GetNextBrokerId())
	s.im.checksum = sumClusterID(id) ^ sumNextProducerID(h.GetNextProducerId()) ^ sumNextBrokerID(s.im.nextBrokerID)
	s.im.setIngestHistory(ingestHistory{h.GetLocalIdsBelow(), LeaderEpoch(h.GetDeletedEpoch())})
	return rejectUnknownFields(h)
}

func (s *snapshotReader) readBroker(p *PbBroker) error {
	b, err := brokerFromProto(p)
	if err != nil {
		return err
	}
	if _, ok := s.im.Broker(b.ID); ok {
		return &CorruptError{fmt.Sprintf("broker %d appears twice in the snapshot", b.ID)}
	}
	s.im.putBroker(&b)
	return nil
}

func (s *snapshotReader) readReservedBrokerID(p *PbAllotment) error {
	request, err := idFromProto(p.GetRequest())
	if err = firstError(err, rejectUnknownFields(p)); err != nil {
		return err
	}
	if _, ok := s.im.findIDReservation(request); ok || len(s.im.reservations) == maxReservations {
		return &CorruptError{fmt.Sprintf("broker id reservation %s appears twice, or the snapshot has too many reservations",
			request)}
	}
	s.im.putIDReservation(brokerIDReservation{request, BrokerID(p.GetId())})
	return nil
}

func (s *snapshotReader) readTopic(p *PbTopic) error {
	id, err := idFromProto(p.GetId())
	if err = firstError(err, rejectUnknownFields(p)); err != nil {
		return err
	}
	if err := CheckTopicName(p.GetName()); err != nil {
		return &CorruptError{fmt.Sprintf("topic %q: %v", p.GetName(), err)}
	}
	if _, ok := s.im.CollidingTopic(p.GetName()); ok {
		return &CorruptError{fmt.Sprintf("topic %q appears twice in the snapshot", p.GetName())}
	}
	if _, ok := s.im.TopicByID(id); ok {
		return &CorruptError{fmt.Sprintf("topic id %s appears twice in the snapshot", id)}
	}
	t := &Topic{ID: id, Name: p.GetName(), Partitions: make([]Partition, len(p.GetPartitions()))}
	for i, x := range p.GetPartitions() {
		if err := rejectUnknownFields(x); err != nil {
			return err
		}
		t.Partitions[i] = Partition{
			Replicas: brokerIDs[BrokerID](x.GetReplicas()), ISR: brokerIDs[BrokerID](x.GetIsr()),
			ELR: brokerIDs[BrokerID](x.GetElr()), Adding: brokerIDs[BrokerID](x.GetAdding()),
			Removing: brokerIDs[BrokerID](x.GetRemoving()), Leader: BrokerID(x.GetLeader()),
			LeaderEpoch: LeaderEpoch(x.GetLeaderEpoch()), PartitionEpoch: PartitionEpoch(x.GetPartitionEpoch()),
			LastKnown: brokerIDs[BrokerID](x.GetLastKnown()), Unverified: x.GetUnproven(),
		}
		if err := s.readIngestState(t, i, x); err != nil {
			return err
		}
	}
	s.im.insertTopic(t)
	return nil
}

func (s *snapshotReader) readConfigSet(p *PbConfigSet) error {
	r, err := resourceFromProto(p.GetType(), p.GetName())
	if err = firstError(err, rejectUnknownFields(p)); err != nil {
		return err
	}
	values := configsFromProto(p.GetConfigs())
	if s.im.ConfigVersion(r) != 0 || len(values) == 0 {
		return &CorruptError{fmt.Sprintf("the settings of %q are empty or appear twice in the snapshot", r.Name)}
	}
	c := &configSet{resource: r, values: values, version: p.GetVersion()}
	s.im.configs = radix.With(s.im.configs, configKey(r), c)
	s.im.checksum ^= c.sum()
	return nil
}

func (s *snapshotReader) readEndRecord(e *PbEnd, crc uint32) error {
	if e.GetRecords() != s.records || s.records == 0 {
		return &CorruptError{fmt.Sprintf("the snapshot has %d records, expected %d", s.records, e.GetRecords())}
	}
	if e.GetCrc() != crc {
		return &CorruptError{fmt.Sprintf("snapshot CRC is %08x, expected %08x", crc, e.GetCrc())}
	}
	if e.GetChecksum() != s.im.checksum {
		return &CorruptError{fmt.Sprintf("the checksum of the loaded metadata is %016x, expected %016x",
			s.im.checksum, e.GetChecksum())}
	}
	if _, err := s.r.ReadByte(); err == nil {
		return &CorruptError{"unexpected bytes after the end of the snapshot"}
	} else if !errors.Is(err, io.EOF) {
		return err
	}
	var err error
	s.im.unsynced, err = decodeUnsyncedTxns(e)
	return err
}
