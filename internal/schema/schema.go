// Package schema says what the registry needs from a schema format, and how a record names its
// schema. The formats are in internal/schema/avro, internal/schema/proto and internal/schema/json; internal/schema/formats chooses one.
package schema

import (
	"fmt"
	"strings"
)

// Type names a format as Confluent's API does.
type Type string

// The formats.
const (
	Avro     Type = "AVRO"
	Protobuf Type = "PROTOBUF"
	JSON     Type = "JSON"
)

// ParseType reads the name of a format in any case. No name means Avro.
func ParseType(name string) (Type, error) {
	switch t := Type(strings.ToUpper(name)); t {
	case "":
		return Avro, nil
	case Avro, Protobuf, JSON:
		return t, nil
	}
	return "", fmt.Errorf("unknown schema type %q: it must be AVRO, PROTOBUF or JSON", name)
}

// Source is all that a parser may see. No parser reads a file or the network.
type Source struct {
	Type Type
	Text string
	// Imports holds all referenced schemas, direct and indirect, as Resolve returns them.
	Imports []Import
	// IsNew is set for a schema that is about to be registered. The parser then refuses faults that
	// it tolerates in stored schemas, such as an Avro default of the wrong type.
	IsNew bool
	// Lax lets a new Avro schema have invalid names and defaults.
	Lax bool
	// Previous is the version that a new schema follows, or nil. Its invalid Avro defaults may stay.
	Previous Schema
}

// Schema is a parsed schema. It never changes, and it is safe for concurrent use.
type Schema interface {
	Type() Type
	// Text returns the schema in a form. A form that the format does not have gives FormStored.
	Text(Form) string
	// Key returns a string that is equal for two texts of the same schema. It ignores references,
	// metadata and rules, which the caller must compare. With normalize, it is the key of the
	// FormNormalized text, except that Protobuf's messages keep their positions.
	Key(normalize bool) string
	// CheckCanRead returns the reasons why this schema cannot read data written with old, at most
	// MaxIncompatibilities of them. It returns none if the schemas are compatible. old has the same Type;
	// formats.CheckCanRead takes any pair. The error is ErrTooComplex, or says why the two cannot be
	// compared.
	CheckCanRead(old Schema, p Policy) ([]Incompatibility, error)
	// RecordName is the name that the record name strategies use: Avro's full name, the full name
	// of the Protobuf message at the path, or JSON Schema's title. It is "" if there is none.
	RecordName(message []int) string
	// Encode turns one JSON value into a payload. message names a Protobuf message, with or
	// without its package; "" is the first. The error names the field at fault.
	Encode(json []byte, message string) (Payload, error)
	// Decode turns a payload into compact JSON that Encode reads back. Bytes left over are an error.
	Decode(Payload) ([]byte, error)
	// Validate returns an error unless the payload decodes completely and matches the schema.
	Validate(Payload) error
}

// StandardEncoder is a Schema whose format defines its own JSON encoding, which differs from what Encode
// reads.
type StandardEncoder interface {
	EncodeStandard(json []byte) (Payload, error)
}

// EquivalenceFinder is a Schema that also finds stored schemas with another Key than its own. Confluent's
// registry stores its own print of what it is sent, and that print can lack parts.
type EquivalenceFinder interface {
	// LookupKeys returns the keys of the stored schemas that answer a lookup of this one. The first is
	// that of the text which a registration would store.
	LookupKeys(normalize bool) []string
	// ClosestText returns the index of the first of the found texts that is spelled most like this one.
	ClosestText(texts []string, normalize bool) int
}

// WarningChecker is a Schema that knows of changes which CheckCanRead accepts, as Confluent's registry does,
// although they alter or refuse data.
type WarningChecker interface {
	// Warnings describes what may go wrong when this schema reads data written with earlier. Reads
	// must have accepted the pair.
	Warnings(earlier Schema) []string
}

// MessageIndexChecker is a Schema whose records name their message by its position.
type MessageIndexChecker interface {
	// IndexMismatches has a sentence for each client library that gives a message another position.
	IndexMismatches() []string
}

// MultiMessage is a Schema that defines several message types, as Protobuf does. It can decode a record
// that has no frame if the caller knows the name of the record's message.
type MultiMessage interface {
	// Messages returns the full names of the messages, each followed by those nested in it. The
	// messages of imported files come last.
	Messages() []string
	// Message finds a message of the schema or its imports by name, with or without its package. It
	// returns the schema in which the message has that Payload.MessagePath. The name may be empty if the
	// schema has only one top-level message.
	Message(name string) (Schema, []int, error)
}

// TimeDecoder is a Schema whose JSON shows times as plain numbers, as Avro does.
type TimeDecoder interface {
	// DecodeTimes is Decode with dates and timestamps as RFC 3339 strings, and with a time of day as
	// the duration since midnight, such as "1500ms". Encode does not read the result.
	DecodeTimes(Payload) ([]byte, error)
}

// PartialDecoder is a Schema whose JSON can omit data that a search has to see, as Protobuf does.
type PartialDecoder interface {
	// DecodeDefaults is Decode with the default values of unset fields. It returns nil if Decode
	// omits no default value for this schema.
	DecodeDefaults(Payload) ([]byte, error)
	// OpaqueBytes returns the parts of a payload that the JSON omits or shows in Base64.
	OpaqueBytes(Payload) ([][]byte, error)
}

// UnknownKey is the key under which the JSON of a PartialDecoder lists the fields and types that the
// schema lacks. Encode rejects it, so that editing and resending the JSON cannot lose that data.
const UnknownKey = "@unknown"

// Form is a way to print a schema. The values of FormResolved and FormSerialized are those of the API's
// parameter "format".
type Form string

// The forms.
const (
	// FormStored is what the registry keeps, outside IMPORT mode.
	FormStored Form = ""
	// FormNormalized is what the registry keeps under normalize=true.
	FormNormalized Form = "normalized"
	// FormLossy is Avro without what Confluent's registry loses when it normalizes. It only serves to
	// find what that registry has stored.
	FormLossy Form = "lossy"
	// FormResolved is Avro with its references written out.
	FormResolved Form = "resolved"
	// FormSerialized is Protobuf as a FileDescriptorProto in base64.
	FormSerialized Form = "serialized"
)

// Policy is the setting compatibilityPolicy. Only JSON Schema looks at it; "" is PolicyStrict.
type Policy string

// The values of Policy.
const (
	PolicyStrict Policy = "STRICT"
	// PolicyLenient allows adding optional properties, removing any, and closing an object.
	PolicyLenient Policy = "LENIENT"
)

// Incompatibility is one reason why a schema cannot read the data of another. The caller adds the version
// and the direction, so Message speaks of "the reader" and "the writer", never of new and old.
type Incompatibility struct {
	Rule    string `json:"rule"`    // such as READER_FIELD_MISSING_DEFAULT_VALUE
	Path    string `json:"path"`    // such as Order.lines[].amount or #/properties/id
	Message string `json:"message"` // names the field, and says what would be right
}

func (r Incompatibility) String() string { return r.Rule + " at " + r.Path + ": " + r.Message }
