package recordcmd

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops/recordops"
	"github.com/karstlog/karst/internal/ops/schemaops"
	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/proto"
)

// protoFlags select plain Protobuf, which has no schema id. consume and produce share them.
func protoFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringSliceFlag{Name: "proto-file", Usage: "use the local .proto `FILE` for plain Protobuf, which has " +
			"no schema id; repeatable"},
		&cli.StringSliceFlag{Name: "proto-path", Usage: "search `DIR` for the imports of --proto-file, before the " +
			"file's directory and its parents; repeatable"},
		&cli.StringFlag{Name: "proto-subject", Usage: "use the latest version of `SUBJECT` for plain Protobuf"},
		&cli.StringFlag{Name: "key-proto-subject", Usage: "use the latest version of `SUBJECT` for plain Protobuf keys"},
		&cli.StringFlag{Name: "message", Usage: "`NAME`: Protobuf message type of the values; plain Protobuf " +
			"requires it if the schema has several top-level messages"},
		&cli.StringFlag{Name: "key-message", Usage: "`NAME`: Protobuf message type of the keys; with --proto-file " +
			"or --proto-subject, values are then plain Protobuf only if --message is specified too"},
	}
}

// plainProto reports whether the flags select plain Protobuf for the keys and for the values. The
// flags key-schema and value-schema exist only in produce.
func plainProto(c *cli.Context) (key, value bool) {
	shared := c.IsSet("proto-subject") || c.IsSet("proto-file")
	keyShares := shared && c.IsSet("key-message") && !c.IsSet("key-schema") && !c.IsSet("key-proto-subject")
	return keyShares || c.IsSet("key-proto-subject"),
		shared && (!keyShares || c.IsSet("message") && !c.IsSet("value-schema"))
}

func choosesProto(c *cli.Context) bool {
	key, value := plainProto(c)
	return key || value
}

func checkProtoFlags(c *cli.Context) error {
	switch {
	case c.IsSet("proto-subject") && c.IsSet("proto-file"):
		return exit.Usagef("specify --proto-subject or --proto-file, not both")
	case c.IsSet("proto-path") && !c.IsSet("proto-file"):
		return exit.Usagef("--proto-path requires --proto-file")
	}
	return nil
}

// checkDecodingFlags is checkProtoFlags for consume, where a message type has no other use.
func checkDecodingFlags(c *cli.Context) error {
	switch key, value := plainProto(c); {
	case c.IsSet("message") && !value:
		return exit.Usagef("--message requires --proto-subject or --proto-file")
	case c.IsSet("key-message") && !key:
		return exit.Usagef("--key-message requires --key-proto-subject, --proto-subject or --proto-file")
	}
	return checkProtoFlags(c)
}

// newCodec returns a codec with the plain Protobuf messages that the flags select.
func newCodec(s *ui.Session, c *cli.Context, registry *schemaops.Client) (_ *recordops.Codec, err error) {
	codec := recordops.NewCodec(registry)
	var chosen recordops.ProtobufSchema
	switch {
	case c.IsSet("proto-subject"):
		chosen, err = recordops.LatestProtobufSchema(c.Context, registry, c.String("proto-subject"))
		err = exit.Wrap("--proto-subject", err)
	case c.IsSet("proto-file"):
		chosen.Schema, err = parseProtoFiles(s, c.StringSlice("proto-file"), c.StringSlice("proto-path"))
	}
	key, value := plainProto(c)
	if err == nil && value {
		codec.Unframed, err = chosen.CodecForMessage(c.String("message"))
		err = exit.Wrap("--message", err)
	}
	if err == nil && c.IsSet("key-proto-subject") {
		chosen, err = recordops.LatestProtobufSchema(c.Context, registry, c.String("key-proto-subject"))
		err = exit.Wrap("--key-proto-subject", err)
	}
	if err == nil && key {
		codec.UnframedKey, err = chosen.CodecForMessage(c.String("key-message"))
		err = exit.Wrap("--key-message", err)
	}
	return codec, err
}

// parseProtoFiles parses local files and their imports as one schema. An import is relative to the
// root of a source tree, so the search covers the files' directories and all their parents, after
// importDirs.
func parseProtoFiles(s *ui.Session, names, importDirs []string) (schema.Schema, error) {
	for _, dir := range importDirs {
		if info, err := os.Stat(dir); err != nil || !info.IsDir() {
			return nil, exit.Usagef("--proto-path: %s is not a directory", dir)
		}
	}
	files := protoFiles{s: s, dirs: slices.Clone(importDirs), paths: map[string]string{}}
	for _, name := range names {
		path, err := filepath.Abs(name)
		if err != nil {
			return nil, err
		}
		for ; path != filepath.Dir(path); path = filepath.Dir(path) {
			files.dirs = append(files.dirs, filepath.Dir(path))
		}
	}
	texts := make([]string, len(names))
	for i, name := range names {
		var err error
		if texts[i], err = files.read(name); err != nil {
			return nil, err
		}
	}
	text := texts[0]
	if len(names) > 1 {
		text = files.importAll(names, texts)
	}
	parsed, err := proto.Parse(schema.Source{Type: schema.Protobuf, Text: text, Imports: files.imports})
	return parsed, ui.InputError(strings.Join(names, ", "), err)
}

// protoFiles collects the direct and indirect imports of local files.
type protoFiles struct {
	s       *ui.Session
	dirs    []string          // in search order
	paths   map[string]string // by the name of the import
	imports []schema.Import
}

// importAll returns the text of a file that imports the given files. One that another file already
// imports keeps that name, because its messages would otherwise be defined twice.
func (p *protoFiles) importAll(files, texts []string) (text string) {
	for i, file := range files {
		if !slices.ContainsFunc(p.imports, func(m schema.Import) bool { return sameFile(p.paths[m.Name], file) }) {
			name := "./" + filepath.ToSlash(file)
			p.paths[name], p.imports = file, append(p.imports, schema.Import{Name: name, Text: texts[i]})
			text += fmt.Sprintf("import %q;\n", name)
		}
	}
	return text
}

func sameFile(a, b string) bool {
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(infoA, infoB)
}

// read returns the text of a file, and adds the files that it imports to p.imports.
func (p *protoFiles) read(file string) (string, error) {
	text, err := p.s.ReadText(file)
	if err != nil {
		return "", err
	}
	names, err := proto.Imports(string(text))
	if err != nil {
		return "", ui.InputError(file, err)
	}
	for _, name := range names {
		if p.paths[name] != "" {
			continue
		}
		path, found := p.find(name)
		p.paths[name] = path
		if !found {
			return "", ui.InputError(file, fmt.Errorf("cannot find the import %q; use --proto-path to add "+
				"a directory to the import search path", name))
		}
		imported, err := p.read(path)
		if err != nil {
			return "", err
		}
		p.imports = append(p.imports, schema.Import{Name: name, Text: imported})
	}
	return string(text), nil
}

func (p *protoFiles) find(name string) (path string, found bool) {
	for _, dir := range p.dirs {
		path = filepath.Join(dir, name)
		if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() {
			return path, true
		}
	}
	return "", false
}
