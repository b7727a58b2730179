package proto

import (
	"math"
	"slices"
	"strconv"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
)

// submittedForm records how a schema was submitted. The text that Confluent's registry stores
// depends on this, and Karst's text does not show it.
type submittedForm struct {
	descriptor bool
	jsonNames  bool // the descriptor has JSON names that no option has set
}

func hasDefaultJSONNames(file *fileProto) (found bool) {
	eachMessage(file, func(m message) {
		for _, f := range m.Field {
			found = found || f.GetJsonName() == jsonName(f.GetName())
		}
	})
	return found
}

// LookupKeys implements schema.EquivalenceFinder.
func (s *parsed) LookupKeys(normalize bool) []string {
	kept := s.asConfluentStores(normalize)
	return []string{
		keyOf(s.origins.inStoredOrder(s.file, normalize), style{normalized: normalize}),
		keyOf(kept, style{normalized: normalize, rounded: normalize}),
	}
}

// ClosestText implements schema.EquivalenceFinder. Reprinting changes the order and the layout of a
// text, but preserves its words and the dots in type names, so the texts are compared by those.
func (s *parsed) ClosestText(texts []string, normalize bool) int {
	spellings := []map[string]int{countWords(s.text)}
	if normalize || s.submitted.descriptor {
		how := style{normalized: normalize, jsonNames: s.submitted.jsonNames}
		spellings = []map[string]int{
			countWords(printFile(s.file, how)), countWords(printFile(s.asConfluentStores(normalize), how)),
		}
	}
	distances := slices.Repeat([]int{math.MaxInt}, len(texts))
	for i, text := range texts {
		for _, spelling := range spellings {
			surplus, distance := countWords(text), 0
			for word, n := range spelling {
				surplus[word] -= n
			}
			for _, n := range surplus {
				distance += max(n, -n)
			}
			distances[i] = min(distances[i], distance)
		}
	}
	return slices.Index(distances, slices.Min(distances))
}

func countWords(text string) map[string]int {
	counts := map[string]int{}
	for token := range tokens(text) {
		if token == "." || isWordByte(token[0]) {
			counts[token]++
		}
	}
	return counts
}

// asConfluentStores returns the schema with those rewrites of Confluent's registry that change its
// key.
func (s *parsed) asConfluentStores(normalize bool) *fileProto {
	file, implied := proto.CloneOf(s.file), s.origins
	dropWeakImports(file)
	if s.submitted.descriptor {
		reduceDescriptor(file)
		implied = nil
	}
	eachScope(file, func(m message) {
		if normalize {
			sortFields(m)
		}
		for _, e := range m.EnumType {
			if normalize {
				sortBy(e.Value, (*enumValueProto).GetName)
				sortBy(e.Value, (*enumValueProto).GetNumber)
			}
			for _, r := range e.ReservedRange {
				if r.GetEnd() > r.GetStart() && r.GetEnd() >= int32(protowire.MaxValidNumber) {
					r.End = new(int32(math.MaxInt32)) // it is printed as max
				}
			}
		}
	})
	return implied.inStoredOrder(file, normalize)
}

func dropWeakImports(file *fileProto) {
	names, public, weak := file.Dependency, file.PublicDependency, file.WeakDependency
	file.Dependency, file.PublicDependency, file.WeakDependency = nil, nil, nil
	for i, name := range names {
		if slices.Contains(public, int32(i)) {
			file.PublicDependency = append(file.PublicDependency, int32(len(file.Dependency)))
		}
		if !slices.Contains(weak, int32(i)) {
			file.Dependency = append(file.Dependency, name)
		}
	}
}

// lostOptions are the standard options that Confluent's registry does not read from a descriptor.
var lostOptions = []protoreflect.Name{
	"lazy", "unverified_lazy", "weak", "message_set_wire_format", "deprecated_legacy_json_field_conflicts",
	"uninterpreted_option",
}

// reduceDescriptor keeps only what Confluent's registry reads from a descriptor. It drops the
// edition and all custom options except Confluent's, turns groups into plain messages, and puts the
// extensions of each message together.
func reduceDescriptor(file *fileProto) {
	if file.GetSyntax() == "editions" {
		file.Syntax = nil
	}
	eachOptions(file.ProtoReflect(), func(options protoreflect.Message) {
		for f, v := range options.Range {
			meta := f.Number() == metaNumber && f.Message() != nil && !f.IsList() && len(populatedFields(v.Message())) > 0
			if f.IsExtension() && !meta || slices.Contains(lostOptions, f.Name()) {
				options.Clear(f)
			}
		}
	})
	eachScope(file, func(m message) {
		for _, f := range slices.Concat(m.Field, m.Extension) {
			if isGroupField(f) {
				f.Type = descriptorpb.FieldDescriptorProto_TYPE_MESSAGE.Enum()
			}
		}
		first := map[string]int{}
		for i, f := range slices.Backward(m.Extension) {
			first[f.GetExtendee()] = i
		}
		sortBy(m.Extension, func(f *fieldProto) int { return first[f.GetExtendee()] })
	})
}

// rounded returns a number as Confluent's registry normalizes it: parsed as a 32-bit float if that
// preserves its digits, and printed with three decimals.
func rounded(f float64) float64 {
	if float(f, 32) == float(f, 64) {
		f = float64(float32(f))
	}
	f, _ = strconv.ParseFloat(strconv.FormatFloat(f, 'f', 3, 64), 64) // its own output always parses
	return f
}
