// Package schema defines the interface between the schema registry and the schema formats, and the
// wire format in which a record identifies its schema.
//
// A Source is parsed into a Schema, which checks compatibility with other versions and encodes,
// decodes and validates records. Optional interfaces, such as TimeDecoder, cover the features that
// only some formats have. ParseFrame splits a record's key or value into the schema id and the
// payload. The formats are implemented in internal/schema/avro, internal/schema/proto and internal/schema/json, and
// internal/schema/formats selects one by its Type.
package schema

import (
	"fmt"
	"strings"
)

// Type is a schema format, with the name that it has in Confluent's API.
type Type string

// The formats.
const (
	Avro     Type = "AVRO"
	Protobuf Type = "PROTOBUF"
	JSON     Type = "JSON"
)

// ParseType parses the name of a format, ignoring case. An empty name means Avro.
func ParseType(name string) (Type, error) {
	switch t := Type(strings.ToUpper(name)); t {
	case "":
		return Avro, nil
	case Avro, Protobuf, JSON:
		return t, nil
	}
	return "", fmt.Errorf("unknown schema type %q: it must be AVRO, PROTOBUF or JSON", name)
}

// Source is the complete input of a parser. No parser reads from files or the network.
type Source struct {
	Type Type
	Text string
	// Imports holds all referenced schemas, direct and indirect, as ResolveReferences returns them.
	Imports []Import
	// IsNew is set for a schema that is about to be registered. The parser then rejects errors that
	// it tolerates in stored schemas, such as an Avro default of the wrong type.
	IsNew bool
	// Lax lets a new Avro schema have invalid names and defaults.
	Lax bool
	// Previous is the version that precedes a new schema, or nil. The new schema may keep that
	// version's invalid Avro defaults.
	Previous Schema
}

// Schema is a parsed schema. It never changes, and it is safe for concurrent use.
type Schema interface {
	Type() Type
	// Text prints the schema in the given form. If the format does not support that form, it uses
	// TextFormStored.
	Text(TextForm) string
	// Key returns a string that is equal for two texts of the same schema. It ignores references,
	// metadata and rules, which the caller must compare. With normalize, it is the key of the
	// normalized text, except that Protobuf messages keep their positions.
	Key(normalize bool) string
	// CheckCanRead returns the reasons why this schema cannot read data written with old, at most
	// MaxIncompatibilities of them. It returns none if the schemas are compatible. old must have
	// the same Type; formats.CheckCanRead accepts any pair. The error is ErrTooComplex, or explains
	// why the two cannot be compared.
	CheckCanRead(old Schema, p CompatibilityPolicy) ([]Incompatibility, error)
	// RecordName is the name that the record name strategies use: Avro's full name, the full name
	// of the Protobuf message at the path, or JSON Schema's title. It is "" if there is none.
	RecordName(message []int) string
	// Encode converts one JSON value into a payload. message is the name of a Protobuf message,
	// with or without its package; "" selects the first message. An error includes the path of the
	// invalid field.
	Encode(json []byte, message string) (Payload, error)
	// Decode converts a payload into compact JSON that Encode accepts. Trailing bytes are an error.
	Decode(Payload) ([]byte, error)
	// Validate returns an error unless the payload decodes completely and matches the schema.
	Validate(Payload) error
}

// StandardJSONEncoder is a Schema whose format specifies its own JSON encoding, which differs from
// the JSON that Encode accepts.
type StandardJSONEncoder interface {
	EncodeStandard(json []byte) (Payload, error)
}

// EquivalenceFinder is a Schema that also matches stored schemas whose Key differs from its own.
// This is needed because Confluent's registry reprints a submitted schema before storing it, which
// can drop parts of the schema.
type EquivalenceFinder interface {
	// LookupKeys returns the keys of the stored schemas that match a lookup of this schema. The
	// first is the key of the text that a registration would store.
	LookupKeys(normalize bool) []string
	// ClosestText returns the index of the matching text whose spelling is closest to this
	// schema's. The first one wins a tie.
	ClosestText(texts []string, normalize bool) int
}

// CompatibilityWarner is a Schema that can detect changes which alter data or make it unreadable,
// but which CheckCanRead accepts because Confluent's registry does.
type CompatibilityWarner interface {
	// Warnings describes what may go wrong when this schema reads data written with earlier.
	// CheckCanRead must have accepted the pair.
	Warnings(earlier Schema) []string
}

// MessageIndexChecker is a Schema whose records identify their message type by its index, as
// Protobuf records do.
type MessageIndexChecker interface {
	// IndexMismatches returns one sentence for each client library that computes a different index
	// for a message.
	IndexMismatches() []string
}

// MultiMessageSchema is a Schema that defines several message types, as Protobuf does. It can
// decode a record that has no frame if the caller knows the name of the record's message.
type MultiMessageSchema interface {
	// Messages returns the full names of the messages, each followed by those nested in it. The
	// messages of imported files come last.
	Messages() []string
	// Message finds a message of the schema or its imports by name, with or without its package. It
	// returns a schema and the message's path in that schema, for Payload.MessagePath. The name may
	// be empty if the schema has only one top-level message.
	Message(name string) (Schema, []int, error)
}

// TimeDecoder is a Schema whose JSON shows times as plain numbers, as Avro does, and that can
// decode them as text instead.
type TimeDecoder interface {
	// DecodeTimes is Decode with dates and timestamps as RFC 3339 strings, and with a time of day as
	// the duration since midnight, such as "1500ms". Encode does not read the result.
	DecodeTimes(Payload) ([]byte, error)
}

// PartialDecoder is a Schema whose Decode can omit data that a record search must see, as Protobuf
// does.
type PartialDecoder interface {
	// DecodeDefaults is Decode with the default values of unset fields. It returns nil if Decode
	// omits no default value for this schema.
	DecodeDefaults(Payload) ([]byte, error)
	// OpaqueBytes returns the parts of a payload that the JSON omits or shows in Base64.
	OpaqueBytes(Payload) ([][]byte, error)
}

// UnknownFieldsKey is the key under which the JSON of a PartialDecoder lists the fields and types
// that the schema does not define. Encode rejects it, so that editing and resending the JSON cannot
// lose that data.
const UnknownFieldsKey = "@unknown"

// TextForm is a way to print a schema. The values of TextFormResolved and TextFormSerialized are
// those of the API's "format" parameter.
type TextForm string

// The forms.
const (
	// TextFormStored is the text that the registry stores, except in IMPORT mode.
	TextFormStored TextForm = ""
	// TextFormNormalized is the text that the registry stores with normalize=true.
	TextFormNormalized TextForm = "normalized"
	// TextFormLossy is Avro without the parts that Confluent's registry drops when it normalizes.
	// It is used only to look up schemas that Confluent's registry has stored.
	TextFormLossy TextForm = "lossy"
	// TextFormResolved is Avro with its references inlined.
	TextFormResolved TextForm = "resolved"
	// TextFormSerialized is Protobuf as a FileDescriptorProto in base64.
	TextFormSerialized TextForm = "serialized"
)

// CompatibilityPolicy is the value of the compatibilityPolicy setting. Only JSON Schema uses it; ""
// means PolicyStrict.
type CompatibilityPolicy string

// The values of CompatibilityPolicy.
const (
	PolicyStrict CompatibilityPolicy = "STRICT"
	// PolicyLenient allows adding optional properties, removing any property, and closing an
	// object's content model.
	PolicyLenient CompatibilityPolicy = "LENIENT"
)

// Incompatibility is one reason why a schema cannot read data written with another. The caller adds
// the version and the direction, so Message refers to "the reader" and "the writer", never to the
// new and the old schema.
type Incompatibility struct {
	Rule    string `json:"rule"`    // such as READER_FIELD_MISSING_DEFAULT_VALUE
	Path    string `json:"path"`    // such as Order.lines[].amount or #/properties/id
	Message string `json:"message"` // names the field and explains the fix
}

func (r Incompatibility) String() string { return r.Rule + " at " + r.Path + ": " + r.Message }
