package proto

import (
	"cmp"
	_ "embed"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/bufbuild/protocompile/ast"
	"github.com/bufbuild/protocompile/linker"
	"github.com/bufbuild/protocompile/options"
	"github.com/bufbuild/protocompile/parser"
	"github.com/bufbuild/protocompile/reporter"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/karstlog/karst/internal/schema"
)

const (
	rootFileName   = "default" // the file name of the schema itself
	descriptorName = "google/protobuf/descriptor.proto"
	metaName       = "confluent/meta.proto"
	metaNumber     = 1088 // field number of each option in that file

	maxFullName = 1000       // bytes of a message's full name, which the linker copies for each field
	maxLinkCost = 50_000_000 // see loader.checkLinkCost; a few seconds
)

// builtins holds the files that serializers import without a reference. As text they cost nothing
// until they are used, whereas generated packages register themselves at every startup.
//
//go:embed builtin.txt
var builtins string

// descriptorFile returns descriptor.proto. It is large, and the Protobuf libraries already include
// it.
var descriptorFile = sync.OnceValues(func() (linker.File, *fileProto) {
	file, _ := linker.NewFileRecursive(descriptorpb.File_google_protobuf_descriptor_proto) // it is valid
	return file, protodesc.ToFileDescriptorProto(descriptorpb.File_google_protobuf_descriptor_proto)
})

// loader links a schema and the files that it imports.
type loader struct {
	texts     map[string]string
	linked    map[string]linker.File // nil while a file's imports are loaded
	visible   map[string]int         // how many files an import makes visible, counted once for each path
	symbols   linker.Symbols
	files     []*fileProto // each file follows its imports
	bytes     int          // of all texts so far
	cost      float64
	origins   origins
	submitted submittedForm
}

func newLoader(imports []schema.Import) *loader {
	l := &loader{
		texts: map[string]string{}, linked: map[string]linker.File{}, visible: map[string]int{}, origins: origins{},
	}
	for _, i := range imports {
		l.texts[i.Name] = i.Text
	}
	return l
}

// load links one file. It returns the descriptor, and the text as it is stored.
func (l *loader) load(name, text string) (*fileProto, string, error) {
	if err := schema.CheckSize(text); err != nil {
		return nil, "", err
	}
	l.linked[name] = nil
	l.bytes += len(text)
	if b, err := base64.StdEncoding.DecodeString(strings.TrimSpace(text)); err == nil && len(b) > 0 {
		if text, err = l.printDescriptor(name, b); err != nil {
			return nil, "", err
		}
	}
	result, err := l.link(name, text, &l.symbols)
	if err != nil {
		return nil, "", err
	}
	l.linked[name], l.files = result, append(l.files, result.FileDescriptorProto())
	return result.FileDescriptorProto(), text, nil
}

// printDescriptor turns a FileDescriptorProto into .proto text. Custom options are only numbers and
// bytes until the file is linked, so the file is printed twice. An option that no import defines is
// left out.
func (l *loader) printDescriptor(name string, b []byte) (string, error) {
	file, decoder := &fileProto{}, proto.UnmarshalOptions{AllowPartial: true, RecursionLimit: schema.MaxDepth}
	if err := decoder.Unmarshal(b, file); err != nil {
		return "", fmt.Errorf("the schema is base64, but not a FileDescriptorProto: %w", withoutProtoPrefix(err))
	}
	if err := checkPrintable(file); err != nil {
		return "", err
	}
	if name == rootFileName {
		l.submitted = submittedForm{descriptor: true, jsonNames: hasDefaultJSONNames(file)}
	}
	custom := false
	eachOptions(file.ProtoReflect(), func(o protoreflect.Message) {
		features, _ := o.Interface().(interface {
			GetFeatures() *descriptorpb.FeatureSet
		})
		custom = custom || len(o.GetUnknown()) > 0 || features.GetFeatures() != nil
	})
	if custom {
		if !slices.Contains(file.Dependency, metaName) && usesConfluentOptions(file) {
			file.Dependency = append(file.Dependency, metaName)
		}
		l.cost += 10 * float64(l.bytes) // the symbols of all imports are collected again
		result, err := l.link(name, printFile(file, style{}), nil)
		if err != nil {
			return "", fmt.Errorf("cannot compile the FileDescriptorProto: %w", err)
		}
		decoder.Resolver = linker.ResolverFromFile(result)
		if err := decoder.Unmarshal(b, file); err != nil {
			return "", fmt.Errorf("an option of the descriptor is malformed: %w", withoutProtoPrefix(err))
		}
	}
	text := printFile(file, style{})
	return text, schema.CheckSize(text)
}

// link does what protocompile's Compiler does, but accepts what Confluent's registry accepts.
func (l *loader) link(name, text string, symbols *linker.Symbols) (linker.Result, error) {
	unlinked, err := parse(name, text)
	if err != nil {
		return nil, err
	}
	l.origins.add(unlinked)
	file := unlinked.FileDescriptorProto()
	written := file.Dependency
	if !slices.Contains(written, metaName) && usesConfluentOptions(file) {
		file.Dependency = append(slices.Clip(written), metaName)
	}
	var imports linker.Files
	for _, dependency := range file.Dependency {
		imported, err := l.resolve(dependency)
		if err != nil {
			return nil, err
		}
		imports = append(imports, imported)
	}
	if err := l.checkLinkCost(file, text); err != nil {
		return nil, err
	}
	result, err := linker.Link(unlinked, imports, symbols, ignoringErrors("unknown extension ", "invalid extension: "))
	if err = compileError(err); err != nil {
		return nil, err
	}
	if _, err := options.InterpretOptionsLenient(result); err != nil {
		return nil, compileError(err)
	}
	result.RemoveAST()
	file.Dependency = written
	return result, nil
}

func parse(name, text string) (parser.Result, error) {
	text, err := checkAndWrapText(text)
	if err != nil {
		return nil, err
	}
	tree, err := parser.Parse(name, strings.NewReader(text), ignoringErrors())
	if err != nil {
		return nil, cmp.Or(unsupportedKeyword(text), compileError(err))
	}
	// The parser knows only edition 2023. Edition 2024 encodes records in the same way, so it is
	// parsed as 2023.
	newer := tree.Edition != nil && tree.Edition.Edition.AsString() == "2024"
	if newer {
		tree.Edition.Edition = edition2023{tree.Edition.Edition}
	}
	result, err := parser.ResultFromAST(tree, true, ignoringErrors(
		"map_entry option should not be set explicitly", // Java prints every map this way
		"first value of enum have numeric value zero",
		"allow_alias is true but no values are aliases",
	))
	if err = compileError(err); err != nil {
		return nil, err
	}
	file := result.FileDescriptorProto()
	if newer {
		file.Edition = descriptorpb.Edition_EDITION_2024.Enum()
	}
	eachMessage(file, func(m message) {
		if len(m.name) > maxFullName {
			err = fmt.Errorf("the full name of message %.40s is longer than %d bytes", m.GetName(), maxFullName)
		}
	})
	return result, err
}

type edition2023 struct{ ast.StringValueNode }

func (edition2023) AsString() string { return "2023" }

// usesConfluentOptions reports whether a file has one of Confluent's options. These options must
// work even without their import, because clients encrypt the fields that the options tag.
func usesConfluentOptions(file *fileProto) (found bool) {
	eachOptions(file.ProtoReflect(), func(o protoreflect.Message) {
		for _, u := range unresolvedOptions(o) {
			found = found || len(u.Name) > 0 && u.Name[0].GetIsExtension() &&
				strings.HasPrefix(strings.TrimPrefix(u.Name[0].GetNamePart(), "."), "confluent.")
		}
		eachNumber(o.GetUnknown(), func(n protowire.Number) { found = found || n == metaNumber })
	})
	return found && file.GetPackage() != "confluent"
}

func eachNumber(b []byte, visit func(protowire.Number)) {
	for {
		number, _, n := protowire.ConsumeField(b)
		if n < 0 {
			return
		}
		visit(number)
		b = b[n:]
	}
}

// resolve finds an import among the references, and then among the built-in files.
func (l *loader) resolve(name string) (linker.File, error) {
	if file, ok := l.linked[name]; ok {
		if file == nil {
			return nil, fmt.Errorf("%q imports itself", name)
		}
		return file, nil
	}
	text, ok := l.texts[name]
	if !ok && name == descriptorName {
		linked, file := descriptorFile()
		l.linked[name], l.visible[name], l.files = linked, 1, append(l.files, file)
		return linked, nil
	}
	if !ok {
		text, ok = builtinText(name)
	}
	if !ok {
		return nil, fmt.Errorf("import %q is not built in, and no reference has that name", name)
	}
	_, _, err := l.load(name, text)
	if _, named := errors.AsType[importError](err); err != nil && !named {
		err = importError{name, err}
	}
	return l.linked[name], err
}

func builtinText(name string) (text string, ok bool) {
	if strings.Contains(name, "\n") {
		return "", false
	}
	_, text, ok = strings.Cut(builtins, "\n# "+name+"\n")
	text, _, _ = strings.Cut(text, "\n# ")
	return text, ok
}

// Imports returns the names of the files that a .proto text imports directly, except those that are
// built in. Parse needs their texts.
func Imports(text string) (_ []string, err error) {
	defer recoverPanic(&err)
	if err := schema.CheckSize(text); err != nil {
		return nil, err
	}
	file, err := parse(rootFileName, text)
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(file.FileDescriptorProto().Dependency, isBuiltin), nil
}

func isBuiltin(name string) bool {
	_, ok := builtinText(name)
	return ok || name == descriptorName
}

// importError identifies the imported file that has an error. It has no Unwrap method, so that a
// reference that is too large is not reported as the schema being too large.
type importError struct {
	name string
	err  error
}

func (e importError) Error() string { return fmt.Sprintf("in %q: %v", e.name, e.err) }

// checkLinkCost estimates the linker's work in advance, and rejects a schema that would be too
// expensive. The linker looks up each name under each prefix of the package in each visible file,
// and follows public imports along every path to a file. For each oneof and map, it searches the
// whole message.
func (l *loader) checkLinkCost(file *fileProto, text string) error {
	files, public := 1, 1
	for _, name := range file.Dependency {
		files += l.visible[name]
	}
	for _, i := range file.PublicDependency {
		public += l.visible[file.Dependency[i]]
	}
	l.visible[file.GetName()] = public
	names, prefixes := 1+strings.Count(text, "=")+strings.Count(text, "("), 2+strings.Count(file.GetPackage(), ".")
	l.cost += float64(files) * float64(1+len(file.Dependency)/16) * float64(names*prefixes)
	eachMessage(file, func(m message) {
		l.cost += float64(len(m.Field)) * float64(len(m.OneofDecl)+len(m.NestedType)) / 4
	})
	if l.cost > maxLinkCost {
		return errors.New("the schema is too complex: use fewer imports, or fewer fields in one message")
	}
	return nil
}

// ignoringErrors returns an error handler that ignores errors containing one of the phrases, and
// stops at the first other error. The library's errors have no types, so a test checks each phrase.
func ignoringErrors(phrases ...string) *reporter.Handler {
	return reporter.NewHandler(reporter.NewReporter(func(err reporter.ErrorWithPos) error {
		text := err.Unwrap().Error()
		if slices.ContainsFunc(phrases, func(phrase string) bool { return strings.Contains(text, phrase) }) {
			return nil
		}
		return err
	}, nil))
}

// compileError rewords an error of the compiler for the user. It returns nil if all errors were
// ignored.
func compileError(err error) error {
	if errors.Is(err, reporter.ErrInvalidSource) {
		return nil
	}
	if at, ok := errors.AsType[reporter.ErrorWithPos](err); ok && at.GetPosition().Line > 0 {
		return fmt.Errorf("line %d, column %d: %w", at.GetPosition().Line, at.GetPosition().Col, at.Unwrap())
	}
	return err
}

// withoutProtoPrefix removes the prefix from an error of the Protobuf runtime, which varies the
// prefix's whitespace on purpose.
func withoutProtoPrefix(err error) error {
	return errors.New(strings.TrimPrefix(strings.ReplaceAll(err.Error(), "\u00a0", " "), "proto: "))
}
