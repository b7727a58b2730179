package kafkatools

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/util/javanum"
)

// consoleFormat writes records as Kafka's DefaultMessageFormatter does. Without fields it writes
// nothing.
type consoleFormat struct {
	fields          []recordField
	keySep, lineSep string
}

type recordField func(*kgo.Record) (string, error)

func (a *toolCall) consoleFormat() (*consoleFormat, error) {
	p, err := a.readProperties(a.value("formatter-config"), "property", "formatter-property")
	if err != nil {
		return nil, err
	}
	for _, part := range []string{"key", "value"} {
		if class := a.value(part + "-deserializer"); class != "" {
			p[part+".deserializer"] = class
		}
	}
	defer a.warnOfUnusedProperties(p)
	switch class := a.value("formatter"); className(class) {
	case "NoOpMessageFormatter":
		return &consoleFormat{}, nil
	case "", "DefaultMessageFormatter":
	default:
		a.warnOfClass("--formatter", class)
	}
	return newConsoleFormat(p, a.warnOfClass), nil
}

func newConsoleFormat(p properties, unknown func(setting, class string)) *consoleFormat {
	null := p.take("null.literal", "null")
	textOf := func(setting string) deserializer {
		class := p.take(setting, "StringDeserializer")
		read := deserializers[className(class)]
		if read == nil {
			unknown(setting, class)
			read = asText
		}
		return func(b []byte) (string, error) {
			if b == nil {
				return null, nil
			}
			return read(b)
		}
	}
	key, value := textOf("key.deserializer"), textOf("value.deserializer")
	f := &consoleFormat{lineSep: p.take("line.separator", "\n")}
	add := func(name string, field recordField) {
		if p.takeSwitch("print."+name, name == "value") {
			f.fields = append(f.fields, field)
		}
	}
	add("timestamp", timestampField)
	add("partition", func(r *kgo.Record) (string, error) { return fmt.Sprint("Partition:", r.Partition), nil })
	add("offset", func(r *kgo.Record) (string, error) { return fmt.Sprint("Offset:", r.Offset), nil })
	add("delivery", func(*kgo.Record) (string, error) { return "Delivery:NOT_PRESENT", nil }) // only share groups have a delivery count
	add("epoch", func(r *kgo.Record) (string, error) { return fmt.Sprint("Epoch:", r.LeaderEpoch), nil })
	add("headers", headersField(textOf("headers.deserializer"), p.take("headers.separator", ",")))
	add("key", func(r *kgo.Record) (string, error) { return key(r.Key) })
	add("value", func(r *kgo.Record) (string, error) { return value(r.Value) })
	if len(f.fields) > 1 {
		f.keySep = p.take("key.separator", "\t")
	}
	return f
}

func (f *consoleFormat) format(r *kgo.Record) (line []byte, err error) {
	for i, field := range f.fields {
		text, err := field(r)
		if err != nil {
			return nil, err
		}
		end := f.keySep
		if i == len(f.fields)-1 {
			end = f.lineSep
		}
		line = append(append(line, text...), end...)
	}
	return line, nil
}

func timestampField(r *kgo.Record) (string, error) {
	if r.Attrs.TimestampType() == 1 {
		return fmt.Sprint("LogAppendTime:", r.Timestamp.UnixMilli()), nil
	}
	return fmt.Sprint("CreateTime:", r.Timestamp.UnixMilli()), nil
}

func headersField(value deserializer, separator string) recordField {
	return func(r *kgo.Record) (string, error) {
		var pairs []string
		for _, h := range r.Headers {
			text, err := value(h.Value)
			if err != nil {
				return "", err
			}
			pairs = append(pairs, h.Key+":"+text)
		}
		return cmp.Or(strings.Join(pairs, separator), "NO_HEADERS"), nil
	}
}

// A deserializer returns the text that Java prints for a serialized object.
type deserializer func([]byte) (string, error)

var deserializers = map[string]deserializer{
	"StringDeserializer":    asText,
	"UUIDDeserializer":      asText,
	"ByteArrayDeserializer": asText, // Java prints the array's address
	"BytesDeserializer":     asEscapedText,
	"BooleanDeserializer":   asNumber(strconv.FormatBool),
	"ShortDeserializer":     asNumber(decimal[int16]),
	"IntegerDeserializer":   asNumber(decimal[int32]),
	"LongDeserializer":      asNumber(decimal[int64]),
	"DoubleDeserializer":    asNumber(javanum.FormatDouble),
	"FloatDeserializer": asNumber(func(f float32) string {
		shortest, _ := strconv.ParseFloat(fmt.Sprint(f), 64) // without the digits that widening adds
		return javanum.FormatDouble(shortest)
	}),
}

func decimal[T int16 | int32 | int64](n T) string { return strconv.FormatInt(int64(n), 10) }

func asText(b []byte) (string, error) { return string(b), nil }

func asEscapedText(b []byte) (string, error) {
	var text []byte
	for _, c := range b {
		if c >= ' ' && c <= '~' && c != '\\' {
			text = append(text, c)
		} else {
			text = fmt.Appendf(text, `\x%02X`, c)
		}
	}
	return string(text), nil
}

func asNumber[T any](text func(T) string) deserializer {
	return func(b []byte) (string, error) {
		var v T
		if n, err := binary.Decode(b, binary.BigEndian, &v); err != nil || n != len(b) {
			return "", toolError("SerializationException: the deserializer needs %d bytes, and got %d",
				binary.Size(v), len(b))
		}
		return text(v), nil
	}
}
