package proto

import (
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/karstlog/karst/internal/schema"
)

const (
	proto2  = `syntax = "proto2"; package p; `
	proto3  = `syntax = "proto3"; package p; `
	edition = `edition = "2023"; package p; `
)

// source takes the imports as pairs of name and text.
func source(text string, imports ...string) schema.Source {
	s := schema.Source{Type: schema.Protobuf, Text: text}
	for i := 0; i < len(imports); i += 2 {
		s.Imports = append(s.Imports, schema.Import{Name: imports[i], Text: imports[i+1]})
	}
	return s
}

func mustParse(t testing.TB, text string, imports ...string) schema.Schema {
	t.Helper()
	s, err := Parse(source(text, imports...))
	if err != nil {
		t.Fatalf("%v in\n%.3000s", err, text)
	}
	return s
}

func read(t testing.TB, name string) string {
	t.Helper()
	b, err := os.ReadFile(filepath.Join("testdata", name))
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

func sample(t testing.TB, name string) schema.Schema {
	t.Helper()
	return mustParse(t, read(t, name), "units.proto", read(t, "units.proto"))
}

// fromProtoc returns the descriptors that protoc generated from the files in testdata:
//
//	protoc --retain_options -o protoc.binpb units.proto order.proto legacy.proto \
//	    edition.proto newest.proto
func fromProtoc(t testing.TB) []*fileProto {
	t.Helper()
	var set descriptorpb.FileDescriptorSet
	if err := proto.Unmarshal([]byte(read(t, "protoc.binpb")), &set); err != nil || len(set.File) != 5 {
		t.Fatal(len(set.File), err)
	}
	return set.File
}

func encoded(t testing.TB, file *fileProto) string {
	t.Helper()
	b, err := proto.Marshal(file)
	if err != nil {
		t.Fatal(err)
	}
	return base64.StdEncoding.EncodeToString(b)
}

func serialized(t testing.TB, s schema.Schema) *fileProto {
	t.Helper()
	file := &fileProto{}
	b, err := base64.StdEncoding.DecodeString(s.Text(schema.TextFormSerialized))
	if err = errors.Join(err, proto.Unmarshal(b, file)); err != nil {
		t.Fatal(err)
	}
	return file
}

func wantError(t *testing.T, err error, part string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), part) {
		t.Errorf("got the error %.300v, want one with %q", err, part)
	}
}

func TestTextAndDescriptorAreEquivalent(t *testing.T) {
	files := fromProtoc(t)
	units := encoded(t, files[0])
	for _, file := range files {
		t.Run(file.GetName(), func(t *testing.T) {
			text := sample(t, file.GetName())
			if text.Text(schema.TextFormStored) != read(t, file.GetName()) {
				t.Error("the text is not stored as it was given")
			}
			bare := proto.CloneOf(file) // as Python, .NET and Node send it
			eachMessage(bare, func(m message) {
				for _, f := range m.Field {
					if f.GetJsonName() == jsonName(f.GetName()) {
						f.JsonName = nil
					}
				}
			})
			// These have a message after a map or a group, which a descriptor counts and a text does not.
			moved := file.GetName() == "order.proto" || file.GetName() == "legacy.proto"
			for form, same := range map[string]bool{
				encoded(t, file): !moved, encoded(t, bare): !moved, text.Text(schema.TextFormSerialized): true,
			} {
				s := mustParse(t, form, "units.proto", units)
				if (s.Key(false) == text.Key(false)) != same {
					t.Errorf("want the same key: %v, for\n%s", same, s.Text(schema.TextFormStored))
				}
			}
			if s := mustParse(t, text.Text(schema.TextFormNormalized), "units.proto", units); s.Key(false) != text.Key(true) {
				t.Errorf("the normalized text has another key:\n%s", text.Text(schema.TextFormNormalized))
			}
		})
	}
}

// The printer also computes the key, so only this test detects a part that the printer drops.
//
// A Protobuf descriptor is stored as a text that compiles to the same descriptor, with every
// message at the same index.
func TestPrintingPreservesProtocDescriptor(t *testing.T) {
	for _, file := range fromProtoc(t) {
		s := mustParse(t, encoded(t, file), "units.proto", read(t, "units.proto"))
		types, err := s.(*parsed).types()
		if err != nil {
			t.Fatal(err)
		}
		var pair [2]fileProto
		for i, f := range []*fileProto{file, serialized(t, s)} {
			f.Name = nil
			b, _ := base64.StdEncoding.DecodeString(encoded(t, f))
			if err := (proto.UnmarshalOptions{Resolver: types}).Unmarshal(b, &pair[i]); err != nil {
				t.Fatal(err)
			}
		}
		if diff := cmp.Diff(&pair[0], &pair[1], protocmp.Transform()); diff != "" {
			t.Errorf("%s\n%s", s.Text(schema.TextFormStored), diff)
		}
	}
}

func TestPrintedText(t *testing.T) {
	given := mustParse(t, proto3+`import "confluent/meta.proto"; message M { map<string, int32> tags = 2;
		message Line {} oneof o { bool a = 1 [(confluent.field_meta) = {tags: "T"
		params: [{key: "b"}, {key: "a"}]}]; } }`)
	want := `syntax = "proto3";
package p;

import "confluent/meta.proto";

message M {
  repeated .p.M.TagsEntry tags = 2;
  oneof o {
    bool a = 1 [(confluent.field_meta) = {params: {key: "a", value: ""}, params: {key: "b", value: ""}, tags: ["T"]}];
  }
  message Line {
  }
  message TagsEntry {
    option map_entry = true;
    string key = 1;
    int32 value = 2;
  }
}
`
	if diff := cmp.Diff(want, mustParse(t, given.Text(schema.TextFormSerialized)).Text(schema.TextFormStored)); diff != "" {
		t.Error(diff)
	}
}

func TestComparisonKey(t *testing.T) {
	for _, c := range []struct {
		name, a, b       string
		same, normalized bool
	}{
		{"comments", `message M { int32 a = 1; }`, "// why\nmessage M {\n int32 a=1; /* { */ }", true, true},
		{"type names", `message M { M a = 1; }`, `message M { .p.M a = 1; }`, true, true},
		{"usual JSON name", `message M { int32 a_b = 1; }`, `message M { int32 a_b = 1 [json_name="aB"]; }`, true, true},
		{"JSON name", `message M { int32 a = 1; }`, `message M { int32 a = 1 [json_name = "A"]; }`, false, false},
		{"field order", `message M { bool a = 1; bool b = 2; }`, `message M { bool b = 2; bool a = 1; }`, false, true},
		{
			"import order", `import "google/type/date.proto"; import "google/type/money.proto";`,
			`import "google/type/money.proto"; import "google/type/date.proto";`, false, true,
		},
		{"message order", `message A {} message B {}`, `message B {} message A {}`, false, false},
		{"optional", `message M { bool a = 1; }`, `message M { optional bool a = 1; }`, false, false},
		{"Java's map", `message M { map<string, bool> a = 1; }`, `message M { repeated AEntry a = 1;
			message AEntry { option map_entry = true; string key = 1; bool value = 2; } }`, true, true},
		{"its position", `message M { map<string, bool> a = 1; message N {} }`, `message M { repeated AEntry a = 1;
			message AEntry { option map_entry = true; string key = 1; bool value = 2; } message N {} }`, false, false},
		{"its value", `message M { map<bool, bool> a = 1; }`, `message M { map<bool, M> a = 1; }`, false, false},
		{"enum order", `enum E { Z = 0; B = 2; A = 1; }`, `enum E { Z = 0; A = 1; B = 2; }`, false, true},
		{"enum default", `enum E { B = 2; A = 1; }`, `enum E { A = 1; B = 2; }`, false, false},
		{"small numbers", `option (x) = 0.0001;`, `option (x) = 0.0002;`, false, false},
		{"list order", `option (x) = {a: [1, 2]};`, `option (x) = {a: [2, 1]};`, false, false},
		{"elements", `option (x) = {a {b: 1 c: 1} a {b: 2}};`, `option (x) = {a {b: 1} a {b: 2 c: 1}};`, false, false},
		{"unresolved option", `option (x.y) = true;`, `option (x.y) = false;`, false, false},
		{"its punctuation", `option (x) = {a: 1 b {c: 2}};`, `option (x) = {a: 1, b: {c: 2;}};`, true, true},
		{"its strings", `option (x) = {a: "1 , 2"};`, `option (x) = {a: "1 2"};`, false, false},
	} {
		a, b := mustParse(t, proto3+c.a), mustParse(t, proto3+c.b)
		same, normalized := a.Key(false) == b.Key(false), a.Key(true) == b.Key(true)
		if same != c.same || normalized != c.normalized {
			t.Errorf("%s: same %v, and %v when normalized", c.name, same, normalized)
		}
	}
}

func TestNormalizingPreservesMessageIndexes(t *testing.T) {
	s := mustParse(t, proto2+`message M { map<bool, bool> z = 9; optional group B = 2 {} optional group A = 1 {} }`)
	normalized := mustParse(t, s.Text(schema.TextFormNormalized))
	if b, a := normalized.RecordName([]int{0, 1}), normalized.RecordName([]int{0, 2}); b != "p.M.B" || a != "p.M.A" {
		t.Errorf("got %s and %s", b, a)
	}
}

func TestConfluentTagsArePreservedWithoutImport(t *testing.T) {
	s := mustParse(t, proto3+`message M { string ssn = 1 [(confluent.field_meta).tags = "PII", (acme.x) = 1]; }`)
	file := serialized(t, s)
	if len(file.MessageType[0].Field[0].Options.UninterpretedOption) > 0 || len(file.Dependency) > 0 {
		t.Errorf("the descriptor is %v", file)
	}
	if text := mustParse(t, encoded(t, file)).Text(schema.TextFormStored); !strings.Contains(text, `{tags: ["PII"]}`) {
		t.Errorf("the tag is lost:\n%s", text)
	}
	if text := s.Text(schema.TextFormNormalized); !strings.Contains(text, "(acme.x) = 1") {
		t.Errorf("the unresolved option is lost:\n%s", text)
	}
}

func TestEveryBuiltInFileLinks(t *testing.T) {
	text := `import "google/protobuf/descriptor.proto";`
	for _, section := range strings.Split(builtins, "\n# ")[1:] {
		name, _, _ := strings.Cut(section, "\n")
		text += fmt.Sprintf("import %q;", name)
	}
	s := mustParse(t, proto3+text+`message M { google.type.Money m = 1; confluent.type.Decimal d = 2; }`)
	roundTrip(t, s, "",
		`{"m":{"currency_code":"EUR","units":"1","nanos":5},"d":{"value":"AQ==","precision":3,"scale":2}}`)
}

func TestReferenceReplacesBuiltInFile(t *testing.T) {
	s := mustParse(t, proto3+`import "google/type/date.proto"; message M { google.type.Date d = 1; }`,
		"google/type/date.proto", `syntax = "proto3"; package google.type; message Date { string iso = 1; }`)
	roundTrip(t, s, "", `{"d":{"iso":"x"}}`)
}

func TestImportDoesNotReadFileSystem(t *testing.T) {
	absolute, err := filepath.Abs("testdata/units.proto")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"testdata/units.proto", absolute, "file://" + absolute} {
		_, err := Parse(source(fmt.Sprintf("import %q;", name)))
		wantError(t, err, "is not built in, and no reference has that name")
	}
}

func TestSchemasInvalidOnlyForProtocAreAccepted(t *testing.T) {
	s := mustParse(t, proto3+`message M { option (M) = 1; option nothing = 2;
		int32 a_b = 1; int32 aB = 2; E e = 3; F f = 4; }
		enum E { option allow_alias = true; A = 1; } enum F { B = 1; C = 0; }`)
	roundTrip(t, s, "", `{"a_b":1,"aB":2,"e":"E_0","f":"C"}`)
}

func TestInvalidSchemasAreRejected(t *testing.T) {
	deep := &messageProto{Name: new("M")}
	for range 2 * schema.MaxDepth {
		deep = &messageProto{Name: new("M"), NestedType: []*messageProto{deep}}
	}
	lost := &messageProto{Name: new("M"), Field: []*fieldProto{{Name: new("a"), OneofIndex: new(int32(3))}}}
	long := "message " + strings.Repeat("M", maxWord) + " {"
	for _, c := range []struct{ text, want string }{
		{" \n", "empty"},
		{"message {", "line 1, column 9: syntax error"},
		{proto3 + "\nmessage M { Missing a = 1; }", "line 2, column 13: field p.M.a: unknown type Missing"},
		{proto3 + "message M { bool a = 1; bool b = 1; }", "same tag 1"},
		{proto3 + "message M { reserved 1; bool a = 1; }", "reserved range"},
		{proto3 + "message M { option (x) = 1; Missing a = 1; }", "unknown type Missing"},
		{`edition = "2099";`, "2099"},
		{"edition = \"2024\";\nexport message M {}", `line 2: the keyword "export" of edition 2024`},
		{`edition = "2024"; message M { local /* */ enum E { A = 0; } }`, `the keyword "local" of edition 2024`},
		{`edition = "2024"; import option "a.proto";`, `"import option" of edition 2024`},
		{`import "loop";`, `"loop" imports itself`},
		{`import "broken";`, `in "broken": line 1`},
		{`{"type":"string"}`, "syntax error"},
		{"AAAA", "not a FileDescriptorProto"},
		{encoded(t, &fileProto{MessageType: []*messageProto{deep}}), "recursion depth"},
		{encoded(t, &fileProto{MessageType: []*messageProto{lost}}), "oneof that message M does not define"},
		{strings.Repeat("message M {", 300), schema.ErrTooDeep.Error()},
		{"option (x) = {" + strings.Repeat("a <", 300), schema.ErrTooDeep.Error()},
		{"option (x)" + strings.Repeat(".a", 300) + " = 1;", schema.ErrTooDeep.Error()},
		{"message " + strings.Repeat("M", maxWord+1) + " {}", "longer than 500"},
		{long + long + "}}", "longer than 1000"},
		{"//" + strings.Repeat(" ", schema.MaxBytes), schema.ErrTooLarge.Error()},
	} {
		_, err := Parse(source(c.text, "loop", `import "loop";`, "broken", "message;"))
		wantError(t, err, c.want)
	}
	brackets := strings.Repeat("{", 300)
	mustParse(t, "// "+brackets+"\n/* "+brackets+` */ option go_package = "\"`+brackets+`";`)
}

// Each level doubles the number of import paths to the last file, and the linker tries them all.
func TestExponentialPublicImportsAreRejected(t *testing.T) {
	imports := []string{"a40", "", "b40", ""}
	for i := range 40 {
		text := fmt.Sprintf(`import public "a%d"; import public "b%d";`, i+1, i+1)
		imports = append(imports, fmt.Sprint("a", i), text, fmt.Sprint("b", i), text)
	}
	_, err := Parse(source(`import "a0"; message M { optional Missing m = 1; }`, imports...))
	wantError(t, err, "too complex")
}

func FuzzParse(f *testing.F) {
	for _, file := range fromProtoc(f) {
		b, _ := base64.StdEncoding.DecodeString(encoded(f, file))
		f.Add(b, true)
		f.Add([]byte(read(f, file.GetName())), false)
	}
	units := read(f, "units.proto")
	f.Fuzz(func(t *testing.T, b []byte, descriptor bool) {
		text := string(b)
		if descriptor {
			text = base64.StdEncoding.EncodeToString(b)
		}
		s, err := Parse(source(text, "units.proto", units))
		if err != nil {
			return
		}
		again := mustParse(t, s.Text(schema.TextFormNormalized), "units.proto", units)
		if found, err := again.CheckCanRead(s, ""); len(found) > 0 || err != nil {
			t.Errorf("the normalized schema does not read it: %v %v", found, err)
		}
		serialized(t, s)
		_, _ = s.Decode(schema.Payload{})
	})
}
