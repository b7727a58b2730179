package proto

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/schema"
)

func compatibilityResult(t *testing.T, reader, writer schema.Schema) string {
	t.Helper()
	found, err := reader.CheckCanRead(writer, "")
	if err != nil {
		t.Fatal(err)
	}
	var parts []string
	for _, r := range found {
		parts = append(parts, r.Rule+" "+r.Path)
	}
	return strings.Join(parts, ", ")
}

func TestCompatibilityRules(t *testing.T) {
	const (
		kind   = "FIELD_KIND_CHANGED p.M.a"
		scalar = "FIELD_SCALAR_KIND_CHANGED p.M.a"
		named  = "FIELD_NAMED_TYPE_CHANGED p.M.a"
		label  = "FIELD_NUMERIC_LABEL_CHANGED p.M.a"
	)
	for _, c := range []struct{ head, writer, reader, want string }{
		{proto3, "uint32 a = 1; bool gone = 2;", "E renamed = 1; bool added = 3;", ""},
		{proto3, "sint64 a = 1; fixed64 b = 2; bytes c = 3;", "sint32 a = 1; sfixed64 b = 2; string c = 3;", ""},
		{proto3, "sint64 a = 1;", "int64 a = 1;", scalar},
		{proto3, "sfixed32 a = 1;", "float a = 1;", scalar},
		{proto3, "string a = 1;", "N a = 1;", kind},
		{proto3, "M a = 1;", "N a = 1;", named},
		{proto3, "N a = 1;", "message N {} N a = 1;", named},
		{proto3, "message A { message B {} }", "message A {}", "MESSAGE_REMOVED p.M.A.B"},
		{proto3, "message A { bool x = 1; }", "message A { double x = 1; }", "FIELD_SCALAR_KIND_CHANGED p.M.A.x"},
		{proto3, "map<int32, N> x = 1; map<bool, bool> y = 2;", "map<uint64, N> a = 1;", ""},
		{proto3, "map<int32, N> a = 1;", "map<int32, M> a = 1;", named},
		{proto3, "map<int32, N> a = 1;", "map<string, N> a = 1;", named},
		{proto3, "map<int32, N> a = 1;", "repeated N a = 1;", kind},
		{proto3, "repeated double a = 1;", "optional double a = 1;", label},
		{proto3, "repeated double a = 1; repeated N b = 2;", "double a = 1; optional N b = 2;", ""},
		{proto3, "oneof o { bool a = 1; bool b = 2; }", "oneof other { bool a = 1; bool b = 2; }", ""},
		{proto3, "oneof o { bool a = 1; bool b = 2; }", "oneof o { bool b = 2; }", "ONEOF_FIELD_REMOVED p.M.a"},
		{
			proto3, "oneof o { bool a = 1; bool b = 2; }", "bool a = 1; oneof o { bool b = 2; }",
			"ONEOF_FIELD_REMOVED p.M.a",
		},
		{proto3, "bool a = 1;", "oneof o { bool a = 1; bool b = 2; }", ""},
		{proto3, "bool a = 1;", "oneof o { string a = 1; }", scalar},
		{proto3, "oneof o { bool a = 1; }", "string a = 1;", scalar},
		{
			proto3, "optional bool a = 1; bool b = 2;", "oneof o { bool a = 1; bool b = 2; }",
			"MULTIPLE_FIELDS_MOVED_TO_ONEOF p.M.o",
		},
		{
			proto3, "bool a = 1; oneof x { bool b = 2; }", "oneof o { bool a = 1; bool b = 2; }",
			"FIELD_MOVED_TO_EXISTING_ONEOF p.M.o",
		},
		{proto2, "", "required string a = 1;", "REQUIRED_FIELD_ADDED p.M.a"},
		{proto2, "required string a = 1;", "", "REQUIRED_FIELD_REMOVED p.M.a"},
		{proto2, "required E a = 1;", "optional E a = 1;", label},
		{proto2, "optional group A = 1 {}", "repeated group A = 1 {}", ""},
		{proto2, "optional group A = 1 {}", "message A {} optional A a = 1;", kind},
		{edition, "", "bool a = 1 [features.field_presence = LEGACY_REQUIRED];", "REQUIRED_FIELD_ADDED p.M.a"},
		{edition, "N a = 1;", "N a = 1 [features.message_encoding = DELIMITED];", kind},
	} {
		parse := func(body string) schema.Schema {
			return mustParse(t, c.head+"message M { "+body+" } message N {} enum E { Z = 0; }")
		}
		if got := compatibilityResult(t, parse(c.reader), parse(c.writer)); got != c.want {
			t.Errorf("{%s} reads {%s}: got %q, want %q", c.reader, c.writer, got, c.want)
		}
	}
}

func TestIncompatibilityMessageExplainsCause(t *testing.T) {
	reader := mustParse(t, proto3+"message M { string total = 4; }")
	found, _ := reader.CheckCanRead(mustParse(t, proto3+"message M { int64 total = 4; }"), "")
	want := "[FIELD_SCALAR_KIND_CHANGED at p.M.total: field total = 4 is string for the reader " +
		"and int64 for the writer; use a new field number to change the type]"
	if got := fmt.Sprint(found); got != want {
		t.Error(got)
	}
	moved := mustParse(t, `syntax = "proto3"; package q; message M { string total = 4; }`)
	if got := compatibilityResult(t, moved, reader); got != "PACKAGE_CHANGED package" {
		t.Error(got)
	}
}

func TestCompatibilityCheckFollowsImports(t *testing.T) {
	with := func(pkg, part string) schema.Schema {
		return mustParse(t, proto3+`import "part"; message M { map<bool, `+pkg+`.Part> a = 1; }`,
			"part", `syntax = "proto3"; package `+pkg+"; message Part { Part next = 1; "+part)
	}
	writer := with("v1", "int32 n = 2; } message Unused {}")
	if got := compatibilityResult(t, with("v2", "int64 n = 2; }"), writer); got != "" {
		t.Error(got)
	}
	if got := compatibilityResult(t, with("v1", "string n = 2; }"), writer); got != "FIELD_SCALAR_KIND_CHANGED v1.Part.n" {
		t.Error(got)
	}
}

// A message that moves into an import keeps its name, but records can no longer refer to it by
// index.
func TestMessageMovedToImportCountsAsRemoved(t *testing.T) {
	reader := mustParse(t, proto3+`import "n"; message M {}`, "n", proto3+"message N {}")
	if got := compatibilityResult(t, reader, mustParse(t, proto3+"message M {} message N {}")); got != "MESSAGE_REMOVED p.N" {
		t.Error(got)
	}
}

// One large message of the reader is compared with a message of the same name in each of many
// packages.
func TestComparisonIsBounded(t *testing.T) {
	const packages = 125
	numbered := func(n int, text string) string {
		var b strings.Builder
		for i := range n {
			b.WriteString(strings.ReplaceAll(text, "#", fmt.Sprint(i+1)))
		}
		return b.String()
	}
	var imports []string
	for i := range packages {
		imports = append(imports, fmt.Sprint(i+1), fmt.Sprintf("package q%d; message N {}", i+1))
	}
	reader := mustParse(t, proto3+"message M {"+numbered(packages, "N f# = #;")+"}"+
		"message N {"+numbered(schema.MaxCompatibilityCheckSteps/packages, "bool f# = #;")+"}")
	writer := mustParse(t, proto3+numbered(packages, `import "#";`)+
		"message M {"+numbered(packages, "q#.N f# = #;")+"}", imports...)
	if _, err := reader.CheckCanRead(writer, ""); !errors.Is(err, schema.ErrTooComplex) {
		t.Errorf("got %v", err)
	}
	changed := mustParse(t, proto3+"message N {"+numbered(99, "float f# = #;")+"}")
	if found, _ := reader.CheckCanRead(changed, ""); len(found) != schema.MaxIncompatibilities {
		t.Errorf("got %d refusals", len(found))
	}
}

func TestNewlyRequiredFieldCausesWarning(t *testing.T) {
	const fields = `message M { optional string a = 1; optional N b = 2; required bytes c = 3; } message N {}`
	old := mustParse(t, proto2+fields).(*parsed)
	strict := mustParse(t, proto2+strings.ReplaceAll(fields, "optional", "required")).(*parsed)
	if found, err := strict.CheckCanRead(old, ""); len(found) > 0 || err != nil {
		t.Error(found, err)
	}
	got := strict.Warnings(old)
	if len(got) != 2 || !strings.HasPrefix(got[0], "p.M.a is required only") || !strings.HasPrefix(got[1], "p.M.b ") {
		t.Errorf("got %q", got)
	}
	if got := old.Warnings(strict); len(got) > 0 {
		t.Errorf("the way back: %q", got)
	}
}
