package files

import (
	"fmt"
	"math/bits"
	"path/filepath"
	"strings"
	"time"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/karstlog/karst/internal/util/properties"
	"github.com/karstlog/karst/internal/util/textfile"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
)

// Names of the identity files, as in Apache Kafka.
const (
	MetaPropertiesFile    = "meta.properties"    // in the root of a log directory
	PartitionMetadataFile = "partition.metadata" // in a partition's directory
)

// MaxIdentityFileBytes limits the size of an identity file.
const MaxIdentityFileBytes = 64 << 10

// PartitionMetadata is the content of partition.metadata (KIP-516). The id distinguishes a topic from an earlier one with
// the same name.
type PartitionMetadata struct{ TopicID uuid.UUID }

// ReadPartitionMetadata reads dir's partition.metadata. The file is missing (fs.ErrNotExist) if
// Kafka before 2.8 wrote the directory, or if the directory's creation was interrupted. A corrupt
// file yields a *CorruptError, which callers treat like a missing file.
func ReadPartitionMetadata(fs vfs.FS, dir string) (PartitionMetadata, error) {
	return readParsed(fs, filepath.Join(dir, PartitionMetadataFile), MaxIdentityFileBytes, parsePartitionMetadata)
}

// WritePartitionMetadata replaces dir's partition.metadata atomically and durably.
func WritePartitionMetadata(fs vfs.FS, dir string, m PartitionMetadata) error {
	return vfs.WriteAtomic(fs, filepath.Join(dir, PartitionMetadataFile), m.Encode())
}

// Encode returns the 43 bytes that Kafka writes to partition.metadata, without a final newline.
func (m PartitionMetadata) Encode() []byte {
	return []byte("version: 0\ntopic_id: " + m.TopicID.String())
}

func parsePartitionMetadata(b []byte) (PartitionMetadata, error) {
	text, ok := strings.CutPrefix(strings.TrimSuffix(string(b), "\n"), "version: 0\ntopic_id: ")
	if !ok {
		return PartitionMetadata{}, fmt.Errorf("unexpected content %.60q", string(b))
	}
	id, err := ParseUUID(text)
	if err != nil {
		return PartitionMetadata{}, err
	}
	return PartitionMetadata{id}, nil
}

// ParseUUID parses an id, and accepts only its canonical form. Base64 ignores four bits of the 22nd
// character, so corruption of those bits would otherwise go undetected.
func ParseUUID(text string) (uuid.UUID, error) {
	id, err := uuid.Parse(text)
	if err != nil {
		return uuid.UUID{}, err
	}
	if id.IsZero() || id.String() != text {
		return uuid.UUID{}, fmt.Errorf("id %q is not valid", text)
	}
	return id, nil
}

// MetaProperties is the content of meta.properties, which identifies a log directory and its owner.
type MetaProperties struct {
	Version     int       // 0 (ZooKeeper era) or 1 (KRaft)
	ClusterID   string    // 22 characters, or free text in an old Kafka cluster
	NodeID      int32     // node.id; broker.id in version 0
	DirectoryID uuid.UUID // zero in version 0 and in version 1 before Kafka 3.7
}

// ReadMetaProperties reads the meta.properties of a log directory.
func ReadMetaProperties(fs vfs.FS, dir string) (MetaProperties, error) {
	return readParsed(fs, filepath.Join(dir, MetaPropertiesFile), MaxIdentityFileBytes, parseMetaProperties)
}

// FirstDirWithNodeID returns the first log directory whose meta.properties contains a node id. It
// skips a file that cannot be read, because that error is reported when the directory is opened.
func FirstDirWithNodeID(fs vfs.FS, dirs []string) (dir string, m MetaProperties, ok bool) {
	for _, dir := range dirs {
		if m, err := ReadMetaProperties(fs, dir); err == nil && m.NodeID >= 0 {
			return dir, m, true
		}
	}
	return "", MetaProperties{}, false
}

// WriteMetaProperties replaces the meta.properties of a log directory atomically and durably. now goes into the comment.
func WriteMetaProperties(fs vfs.FS, dir string, m MetaProperties, now time.Time) error {
	return vfs.WriteAtomic(fs, filepath.Join(dir, MetaPropertiesFile), m.encode(now))
}

// encode returns the file as Kafka writes it with java.util.Properties, with the keys in the same
// order. Random ids need no escapes, but a cluster id that an operator chose may.
func (m MetaProperties) encode(now time.Time) []byte {
	var b strings.Builder
	b.WriteString("#\n#" + now.UTC().Format("Mon Jan 02 15:04:05 MST 2006") + "\n")
	id := "node.id"
	if m.Version == 0 {
		id = "broker.id"
	}
	fmt.Fprintf(&b, "%s=%d\n", id, m.NodeID)
	if !m.DirectoryID.IsZero() {
		fmt.Fprintf(&b, "directory.id=%s\n", m.DirectoryID)
	}
	fmt.Fprintf(&b, "version=%d\n", m.Version)
	if m.ClusterID != "" {
		fmt.Fprintf(&b, "cluster.id=%s\n", escapeProperty(m.ClusterID))
	}
	return []byte(b.String())
}

func parseMetaProperties(b []byte) (MetaProperties, error) {
	ps, err := parseProperties(b)
	if err != nil {
		return MetaProperties{}, err
	}
	m := MetaProperties{ClusterID: ps["cluster.id"]}
	idKey := "node.id"
	switch ps["version"] {
	case "0":
		idKey = "broker.id"
	case "1":
		m.Version = 1
	default:
		return MetaProperties{}, fmt.Errorf("version is %.20q, expected 0 or 1", ps["version"])
	}
	node, err := ParseNumber(ps[idKey], 32)
	if err != nil {
		return MetaProperties{}, fmt.Errorf("%s has the invalid value %.20q", idKey, ps[idKey])
	}
	m.NodeID = int32(node)
	if m.Version == 1 && m.ClusterID == "" {
		return MetaProperties{}, fmt.Errorf("cluster.id is missing")
	}
	if text, ok := ps["directory.id"]; ok {
		if m.DirectoryID, err = ParseUUID(text); err != nil {
			return MetaProperties{}, fmt.Errorf("directory.id: %w", err)
		}
	}
	return m, nil
}

// parseProperties parses a Java properties file. It rejects bytes that are not text, and duplicate
// keys.
func parseProperties(b []byte) (map[string]string, error) {
	if b = textfile.ToUTF8(b); !utf8.Valid(b) {
		return nil, fmt.Errorf("the file is not UTF-8 text")
	}
	list, err := properties.Parse(string(b))
	if err != nil {
		return nil, err
	}
	ps := make(map[string]string, len(list))
	for _, p := range list {
		if _, twice := ps[p.Name]; twice {
			return nil, fmt.Errorf("property %q occurs twice", p.Name)
		}
		ps[p.Name] = p.Value
	}
	return ps, nil
}

func escapeProperty(s string) string {
	var b strings.Builder
	for i, r := range s {
		switch {
		case r == ' ' && i == 0, strings.ContainsRune(`\=:#!`, r):
			b.WriteByte('\\')
			b.WriteRune(r)
		case r < 0x20 || r > 0x7e:
			for _, u := range utf16.Encode([]rune{r}) {
				fmt.Fprintf(&b, `\u%04X`, u)
			}
		default:
			b.WriteRune(r)
		}
	}
	return b.String()
}

// IsCorruptTopicID reports whether the topic id got is the id want with one or two corrupt
// characters. Two random ids differ in about half of their bits. Without this check, the log would
// be quarantined as the log of another topic.
func IsCorruptTopicID(got, want uuid.UUID) bool {
	// Compare only random (version 4) ids, because two hand-made ids may differ in just a few bits.
	random := want[6]>>4 == 4 && want[8]>>6 == 2
	differ := 0
	for i := range got {
		differ += bits.OnesCount8(got[i] ^ want[i])
	}
	return random && !got.IsZero() && differ > 0 && differ <= 8
}
